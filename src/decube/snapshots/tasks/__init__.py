"""Background tasks of snapshots."""
