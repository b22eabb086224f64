"""What pods have beyond Kubernetes, so that containers can behave as under Docker."""
