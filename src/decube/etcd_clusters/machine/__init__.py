"""The local state of a manager: its state file, data directory, etcd binaries and context."""
