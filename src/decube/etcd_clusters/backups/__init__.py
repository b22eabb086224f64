"""Backups of etcd clusters: etcd snapshots, stored in a directory or bucket."""
