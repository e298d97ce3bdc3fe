"""Write a table as CSV, Markdown and LaTeX, with its notes."""
