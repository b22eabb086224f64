"""A client for any Kubernetes API server, with kubeconfig, discovery and informers."""
