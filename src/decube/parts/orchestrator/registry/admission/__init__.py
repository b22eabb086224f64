"""What Kubernetes' standard admission plugins do between the rules of a kind and the write."""
