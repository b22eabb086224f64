"""Routing to the pods of other nodes: direct routes, or VXLAN or WireGuard tunnels."""
