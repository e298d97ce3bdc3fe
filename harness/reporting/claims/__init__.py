"""Check the claims that the papers make about their tables against our numbers."""
