"""A node's side of replicated volumes. `replicas/protocol.py` has the order of the messages."""
