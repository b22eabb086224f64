"""The CA and the TLS certificates of etcd: issuing, renewal and expiry."""
