"""The verbs of the command line, one file for each, and what several verbs share."""
