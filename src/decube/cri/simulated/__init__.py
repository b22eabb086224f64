"""A simulated container runtime for tests of node agents; `daemon` serves it on a socket.

Its state is in memory. A container with a command is a process in its own namespaces, on an overlay
of its image directory; it is not isolated like a real container. Other containers have no process,
so one host can run thousands.
"""
