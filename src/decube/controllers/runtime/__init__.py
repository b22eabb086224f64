"""The controller runtime: base classes, watches, snapshots, plans, and the runner."""
