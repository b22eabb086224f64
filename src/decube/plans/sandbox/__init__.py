"""The process in which a plan runs the real control plane on a copy of a cluster."""
