"""Copy the records to MLflow, and read them back."""
