"""Gossip between the managers of a cluster: which machines are alive, and their member metadata."""
