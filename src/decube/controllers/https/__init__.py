"""HTTPS for Ingresses: their certificates, and the routes that Traefik needs for them."""
