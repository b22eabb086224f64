"""Cluster DNS on every node, like CoreDNS: it serves Service and pod names, and forwards the rest.

It serves from memory, so it keeps working while the API server is unavailable.
"""
