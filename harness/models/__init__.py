"""Networks: encoders, their heads and norms, and networks for dense tasks. interop/ imports external models."""
