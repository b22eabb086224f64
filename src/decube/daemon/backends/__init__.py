"""Opens the store of each `store.backend`: embedded, etcd, cluster and tikv."""
