"""The status of applications. The server computes it, and all others only show it."""
