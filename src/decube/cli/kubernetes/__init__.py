"""What all commands that use the Kubernetes API share: options, connection and manifests."""
