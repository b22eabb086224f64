"""The encryption keys of a cluster, stored encrypted with the cluster secret."""
