"""Parses `cluster.yaml`, whose format is compatible with e2d's, into a manager's options."""
