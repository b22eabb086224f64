"""Moves Kubernetes objects between clusters: `decube migrate kubernetes` and `decube export`.

`reading`, `target`, `writer`, `start` and `volume_data` do the I/O. All other modules are pure.
"""
