"""A simulated container runtime that serves the CRI on a socket, for tests of node agents.

Its state is in memory. A container with a command is a process in its own namespaces, on an overlay
of its image directory; it is not isolated like a real container. Other containers have no process,
so one host can run thousands.
"""
