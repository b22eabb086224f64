"""The `Store` protocol, with etcd v3's semantics, and its embedded and remote backends."""
