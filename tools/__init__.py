"""Scripts that set up, check and document a checkout; the installed package does not contain them."""
