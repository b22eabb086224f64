"""Wires the API server, the registry, the controllers and the scheduler into a server."""
