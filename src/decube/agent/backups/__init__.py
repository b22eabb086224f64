"""Backs up and restores the local volumes of a node, as the leading server requests."""
