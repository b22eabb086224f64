"""The server side of NetworkPolicies: streams the IPs of selected pods to each node."""
