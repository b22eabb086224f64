"""Serves `kubectl logs`, `exec`, `attach`, `port-forward` and proxy requests for local pods."""
