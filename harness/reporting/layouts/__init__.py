"""Read the files in tables/, which describe the content and appearance of the paper's tables."""
