"""Opens the store of each `store.backend`: embedded, etcd, cluster, postgres and tikv."""
