"""Compatibility with the APIs of two earlier job runners: Octavius (gRPC) and Proctor (HTTP)."""
