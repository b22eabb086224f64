"""`decube deploy` and `decube apps`."""
