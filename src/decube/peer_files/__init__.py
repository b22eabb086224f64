"""Lets the servers of a store read each other's job logs and snapshots.

They call each other on the port of the Kubernetes API, with their serving certificates as client
certificates. `protocol` has the requests, `server` responds to them, and `client` sends them.
"""
