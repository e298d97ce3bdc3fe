"""Turn finished runs into tables, figures and an HTML page."""
