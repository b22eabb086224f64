"""Commands that start, configure and inspect a server."""
