"""Octavius' gRPC services: its clients and executors work with DeCube."""
