"""Server-side printing: the `Table` columns that `kubectl get` shows for each kind."""
