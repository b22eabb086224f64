"""The reconcile loop that all controllers share: work queue, retries, supervision and metrics."""
