"""The REST routes of store maintenance."""
