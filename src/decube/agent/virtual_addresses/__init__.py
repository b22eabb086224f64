"""Holds virtual addresses on this machine: that of the APIs, and those of load balancers."""
