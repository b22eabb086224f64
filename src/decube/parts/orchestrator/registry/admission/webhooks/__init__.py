"""Servers of users that change and check requests."""
