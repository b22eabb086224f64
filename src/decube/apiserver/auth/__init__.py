"""Authentication and authorization of requests to the Kubernetes API."""
