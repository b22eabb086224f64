"""`decube migrate` and `decube export`: move an etcd or a Kubernetes cluster, in or out."""
