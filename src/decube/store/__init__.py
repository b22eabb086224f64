"""The `Store` protocol, with etcd v3's semantics, and its embedded and remote backends."""

from decube.store.protocol import Store

__all__ = ["Store"]
