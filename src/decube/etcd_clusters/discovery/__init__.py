"""Peer discovery: how a manager finds the other machines of its cluster. Start with `discovery`."""
