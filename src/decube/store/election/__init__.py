"""Elects one leader among the servers of a shared store, and fences its writes."""
