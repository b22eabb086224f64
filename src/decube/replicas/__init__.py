"""Keeps a copy of each replicated volume on a second node, and starts its pods there if needed.

`groups.py` and `plan.py` decide, `leader.py` acts, `sessions.py` relays the changes between two
agents (`agent/replicas/`), and `failover.py` switches claims to their copies.
"""
