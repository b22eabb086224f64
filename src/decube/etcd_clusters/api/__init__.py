"""The HTTP API of a manager, for the CLI on its machine and for load balancers."""
