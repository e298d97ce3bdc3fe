"""Networks: encoders, their heads and norms, and networks for dense tasks. interop/ reads those of other projects."""
