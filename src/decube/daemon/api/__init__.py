"""The REST routes of the server itself: index, health, node info and metrics."""
