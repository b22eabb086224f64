"""`decube https`: certificates for Ingresses."""
