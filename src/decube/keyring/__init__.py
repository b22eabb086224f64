"""The keys of a cluster, which the store holds encrypted by the one cluster secret."""
