"""Code that the workload controllers share: adoption, revision history, pod management."""
