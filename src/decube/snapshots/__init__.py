"""Snapshots of the store: create, schedule, verify, restore."""
