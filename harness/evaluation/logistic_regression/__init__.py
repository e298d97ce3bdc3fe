"""Logistic regression on the features of a frozen encoder, for several regularisation strengths."""
