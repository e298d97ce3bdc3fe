"""Compare accuracy and CPU time with lightly on its own recipe; compare.py has the protocol."""
