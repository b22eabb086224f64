"""The strategies of `resource.k8s.io`: dynamic resource allocation (DRA)."""
