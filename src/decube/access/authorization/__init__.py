"""Authorizes requests with Kubernetes' RBAC roles and bindings, for all APIs."""
