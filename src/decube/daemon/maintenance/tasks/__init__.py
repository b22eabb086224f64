"""Background tasks of store maintenance."""
