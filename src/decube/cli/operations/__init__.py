"""`decube status operations`, and how all commands follow a long operation."""
