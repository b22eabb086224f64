"""`managedFields` and server-side apply, like `sigs.k8s.io/structured-merge-diff`."""
