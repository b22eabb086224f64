"""The rules of the groups `apps`, `batch`, `policy` and `autoscaling`."""
