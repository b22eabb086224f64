"""Serves the routes below `/decube/v1/`, which parts declare with `serving.rest.routing`."""
