"""Volumes that are XFS file systems in files, with limits, snapshots and clones."""
