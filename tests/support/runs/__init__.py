"""Create small runs without YAML files, execute them, and record what they report."""
