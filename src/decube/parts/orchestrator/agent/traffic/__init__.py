"""Sends real traffic between pods, for `decube agent check`."""
