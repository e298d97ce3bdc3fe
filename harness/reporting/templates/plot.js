
// --- plots of learning curves ---

const curves = data.curves;
const FIRST_TICKED = 8; // more lines than these are hard to tell apart
const DASHES = ["none", "6 5", "0.1 4.5", "8 5 0.1 5", "14 5", "2 7", "8 4 0.1 4 0.1 4", "14 4 4 4"];

function shape(tag, attributes, ...children) {
  return fill(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);
}

/** Return the attributes of each entry's lines: its colour, and a dash pattern that is new for that colour. */
function strokes(entries) {
  return entries.map(({ colour }, place) => {
    const earlier = entries.slice(0, place).filter((entry) => entry.colour === colour).length;
    return { class: "line", stroke: colour, "stroke-dasharray": DASHES[earlier % DASHES.length] };
  });
}

/** Return the pairs of epoch and value that a run has reported for a metric. */
function points(key, title) {
  if (!curves.lines[key][title]) return [];
  const [place, values] = curves.lines[key][title];
  const epochs = curves.epochs[place].split(" ");
  return values.split(" ").map((value, at) => [Number(epochs[at]), Number(value)]).filter((pair) => pair.every(Number.isFinite));
}

/** Write a number in decimals, or with a power of ten such as 2×10⁻⁵. */
function tickText(value, asPower) {
  const [digits, exponent] = value.toExponential(5).split("e").map(Number);
  const raised = [...String(exponent)].map((sign) => (sign === "-" ? "⁻" : "⁰¹²³⁴⁵⁶⁷⁸⁹"[sign])).join("");
  const text = asPower && value !== 0 ? `${digits === 1 ? "" : `${digits}×`}10${raised}` : String(Number(value.toPrecision(6)));
  return text.replace("-", "−");
}

/** Return an axis with round limits around the values: its ticks, and a function that maps a value to [0, 1]. */
function axis(values, intervals, logarithmic) {
  const scale = logarithmic ? Math.log10 : (value) => value;
  let [low, high] = [Math.min, Math.max].map((pick) => scale(values.reduce((a, b) => pick(a, b))));
  if (low === high) [low, high] = [low - (Math.abs(low) || 1) / 10, high + (Math.abs(high) || 1) / 10];
  const least = Math.max(high / intervals - low / intervals, logarithmic ? 1 : 1e-300);
  const step = [1, 2, 5, 10].map((factor) => factor * 10 ** Math.floor(Math.log10(least))).find((size) => size >= least * 0.999);
  const [first, last] = [Math.floor(low / step + 1e-9), Math.ceil(high / step - 1e-9)];
  const ticks = Array.from({ length: last - first + 1 }, (_, at) => (first + at) * step)
    .map((tick) => (logarithmic ? 10 ** tick : tick)).filter(Number.isFinite);
  const asPower = ticks.some((tick) => tick !== 0 && (Math.abs(tick) < 0.999e-4 || Math.abs(tick) >= 1e6));
  return {
    ticks: ticks.map((tick) => [tick, tickText(tick, asPower)]),
    share: (value) => (scale(value) / step - first) / (last - first || 1),
  };
}

/** Draw lines in one pair of axes. The drawing is as wide as the screen allows, so that a phone does not shrink its text. */
function drawPlot(lines, title, logarithmic) {
  const width = Math.max(280, Math.min(720, document.documentElement.clientWidth - 40));
  const height = Math.max(260, Math.round(width / 2));
  const all = lines.flatMap((line) => line.points);
  const across = axis([0, ...all.map(([epoch]) => epoch)], width < 500 ? 5 : 8, false);
  const up = axis(all.map(([, value]) => value), 7, logarithmic);
  const left = 32 + 8 * Math.max(...up.ticks.map(([, text]) => text.length));
  const [right, top, bottom] = [width - 18, 10, height - 44];
  const x = (epoch) => (left + (right - left) * across.share(epoch)).toFixed(1);
  const y = (value) => (bottom - (bottom - top) * up.share(value)).toFixed(1);
  return shape("svg", { viewBox: `0 0 ${width} ${height}`, width, role: "img", "aria-label": `${title} against training epochs` },
    ...up.ticks.flatMap(([tick, text]) => [
      shape("path", { class: "grid", d: `M${left},${y(tick)}H${right}` }),
      shape("path", { class: "axis", d: `M${left},${y(tick)}h-4` }),
      shape("text", { class: "tick y", x: left - 7, y: y(tick) }, text)]),
    ...across.ticks.flatMap(([tick, text]) => [
      shape("path", { class: "axis", d: `M${x(tick)},${bottom}v4` }),
      shape("text", { class: "tick x", x: x(tick), y: bottom + 19 }, text)]),
    shape("path", { class: "axis", d: `M${left},${top}V${bottom}H${right}` }),
    shape("text", { class: "title", x: (left + right) / 2, y: height - 5 }, "Training epochs"),
    shape("text", { class: "title", transform: `translate(14,${(top + bottom) / 2}) rotate(-90)` }, title),
    ...lines.map((line) => {
      const corners = line.points.map(([epoch, value]) => `${x(epoch)},${y(value)}`);
      // the last point is repeated, because a line of one point would be invisible
      return shape("polyline", { ...line.stroke, points: [...corners, corners.at(-1)].join(" ") }, shape("title", {}, line.name.textContent));
    }));
}

/** Return a plot with its controls. Each entry has an element with its name, a colour and the keys of its runs; checkboxes in the legend select the entries. */
function overlay(entries) {
  const styles = strokes(entries);
  const titles = curves.titles.filter((title) => entries.some(({ keys }) => keys.some((key) => curves.lines[key][title])));
  const metric = make("select", {}, ...titles.map((title) => make("option", {}, title)));
  const logarithmic = make("input", { type: "checkbox" });
  const boxes = entries.map((_, place) => make("input", { type: "checkbox", ...(place < FIRST_TICKED && { checked: "" }) }));
  const lacking = entries.map(() => make("small", {}, " (not reported)"));
  const drawing = make("div", { class: "drawing" });
  const redraw = () => {
    const byEntry = entries.map(({ name, keys }, place) =>
      keys.map((key) => ({ name, stroke: styles[place], points: points(key, metric.value) })).filter((line) => line.points.length));
    byEntry.forEach((lines, place) => (lacking[place].hidden = lines.length > 0));
    const lines = byEntry.filter((_, place) => boxes[place].checked).flat();
    logarithmic.disabled = lines.some((line) => line.points.some(([, value]) => value <= 0));
    if (logarithmic.disabled) logarithmic.checked = false;
    drawing.replaceChildren(
      lines.length ? drawPlot(lines, metric.value, logarithmic.checked) : make("p", {}, "Select a legend entry to see its curves."));
  };
  const tickAll = (text, checked) => {
    const button = make("button", { type: "button" }, text);
    button.addEventListener("click", () => {
      for (const box of boxes) box.checked = checked;
      redraw();
    });
    return button;
  };
  const legend = make("div", { class: "key", role: "group", "aria-label": "Legend" },
    make("p", {}, make("strong", {}, "Legend"), tickAll("all", true), tickAll("none", false)),
    ...entries.map(({ name }, place) => make("label", {}, boxes[place],
      shape("svg", { width: 24, height: 10, "aria-hidden": "true" }, shape("path", { ...styles[place], d: "M1,5H23" })),
      make("span", {}, name, lacking[place]))));
  const controls = make("p", { class: "controls" },
    make("label", {}, "Show ", metric), make("label", {}, logarithmic, " logarithmic"),
    ...(entries.some(({ keys }) => keys.length > 1) ? [make("span", {}, "One line for each seed.")] : []));
  const plot = make("div", { class: "plot" }, controls, drawing, legend);
  plot.addEventListener("change", redraw);
  redraw();
  return plot;
}

/** Return the plot of these cells in a list, which is empty if they have no curves. Cells with the same runs share an entry. */
function cellPlots(cells) {
  const known = [...new Set(cells)].filter((cell) => curves.cells[cell]);
  const tableOf = (cell) => cell.split(":")[0];
  const severalTables = new Set(known.map(tableOf)).size > 1;
  const sharing = new Map();
  for (const cell of known) {
    const runs = Object.values(curves.cells[cell].keys).join(" ");
    sharing.set(runs, [...(sharing.get(runs) || []), cell]);
  }
  const entries = [...sharing].map(([runs, [cell, ...others]]) => ({
    name: make("span", {}, severalTables ? `Table ${tableOf(cell)}: ` : "",
      ...curves.cells[cell].name.map(([text, script]) => (script ? make(script, {}, text) : text)),
      others.length ? ` (and ${others.length} more with the same pretraining run)` : ""),
    colour: curves.cells[cell].colour,
    keys: runs.split(" "),
  }));
  return entries.length ? [overlay(entries)] : [];
}

/** Return the plot of a cell's seeds in a list, which is empty if the cell has no curves. */
function seedPlots(cell) {
  const seeds = Object.entries(curves.cells[cell]?.keys || {});
  const entries = seeds.map(([seed, key]) => ({ name: make("span", {}, `seed ${seed}`), colour: curves.cells[cell].colour, keys: [key] }));
  return entries.length ? [overlay(entries)] : [];
}

for (const fold of document.querySelectorAll("details[data-curves]")) {
  const drawOnce = () => fold.querySelector(".plot") || fold.append(...cellPlots(curves.tables[fold.dataset.curves]));
  fold.hidden = false;
  fold.firstElementChild.addEventListener("click", drawOnce);
  if (fold.open) drawOnce();
}
