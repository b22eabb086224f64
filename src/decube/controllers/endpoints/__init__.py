"""The controllers that write EndpointSlices and Endpoints."""
