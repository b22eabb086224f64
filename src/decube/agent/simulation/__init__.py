"""Simulated nodes, like kwok's: API clients that report pod statuses but run no containers.

`cluster.py` registers the nodes and starts their tasks.
`capacity_planning.py` is `decube simulate cluster`.
"""
