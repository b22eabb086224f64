"""Snapshots over REST and gRPC."""
