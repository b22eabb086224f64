"""Collects the problems of all parts of a server."""
