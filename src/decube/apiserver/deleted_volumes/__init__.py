"""The routes that list, undelete and purge deleted local volumes (`kube/deleted_volumes/`)."""
