"""Runs etcd and helper programs as child processes."""
