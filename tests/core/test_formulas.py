"""Check how the LaTeX in labels is shown outside LaTeX."""

import pytest

from harness.core.formulas import split_scripts, to_plain_text


@pytest.mark.parametrize(
    ("label", "plain", "tagged"),
    [
        (r"$\beta$", "β", "β"),
        ("τ_base, ours", "τ_base, ours", "τ<sub>base</sub>, ours"),
        (r"Decay $\tau_{\mathrm{base}}$ 0.9", "Decay τ_base 0.9", "Decay τ<sub>base</sub> 0.9"),
        (r"$\tau_\min$", "τ_min", "τ<sub>min</sub>"),
        (r"$\lambda_\text{pred}^2$", "λ_pred²", "λ<sub>pred</sub><sup>2</sup>"),
        (r"$\mathcal{L}_{t+1} \le 10^{-3}$", "L_(t+1) ≤ 10⁻³", "L<sub>t+1</sub> ≤ 10<sup>-3</sup>"),
        (r"$\log \frac{\hat{z}}{2}$ or $\frac{1}{\sqrt{d}}$", "log z\u0302/2 or 1/√d", "log z\u0302/2 or 1/√d"),
        (r"\textbf{Ours}~\cite{doe}, 5\,\% for \$1", "Ours [doe], 5 % for $1", "Ours [doe], 5 % for $1"),
    ],
)
def test_formulas_become_characters_and_scripts(label: str, plain: str, tagged: str) -> None:
    assert to_plain_text(label) == plain
    assert "".join(f"<{tag}>{text}</{tag}>" if tag else text for text, tag in split_scripts(label)) == tagged


@pytest.mark.parametrize("text", ["resnet_tiny in ~/a^b", "$5", r"$\unknown{x}_1$", "$x_{a_{bc}}$", "$x_{$", r"\x1b"])
def test_other_text_and_unknown_latex_stay_as_they_are(text: str) -> None:
    assert to_plain_text(text) == text
    assert split_scripts(text) == [(text, "")]


@pytest.mark.parametrize(
    "text",
    ["λ_1.5", "μ_1e-06", r"$1\frac{1}{2}$", r"$x^\frac{1}{2}$", r"$\frac{1}{2}^2$", r"$\frac{1}{2N}$", r"$\sqrt{2}N$"],
)
def test_no_label_is_rewritten_to_mean_another_number(text: str) -> None:
    assert split_scripts(text) == [(text, "")]
