"""The controllers of dynamic resource allocation. The scheduler allocates the devices."""
