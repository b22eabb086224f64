"""The kubectl-like commands, one module for each.

Help imports them all, so they import the Kubernetes client and the model inside functions.
"""
