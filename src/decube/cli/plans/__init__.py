"""`decube plan`, which combines manifests, Compose files and operations on nodes."""
