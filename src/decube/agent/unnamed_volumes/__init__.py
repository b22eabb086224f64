"""A node's part for images' `VOLUME`s; `kube/unnamed_volumes/protocol.py` has the protocol."""
