"""Check, before a sweep starts, whether this machine or a cluster can make the tables. The checks leave no files."""
