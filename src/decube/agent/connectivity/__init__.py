"""Connectivity checks with temporary pod network namespaces, for `decube agent check`."""
