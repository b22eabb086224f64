"""Compatibility with Mube, a minimal cluster manager: a fixed list of nodes with heartbeats."""
