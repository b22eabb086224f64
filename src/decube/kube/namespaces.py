"""The namespaces that every cluster has, and the finalizer of all namespaces."""

from typing import Final

NODE_LEASE_NAMESPACE: Final = "kube-node-lease"
SYSTEM_NAMESPACES: Final = ("default", "kube-system", "kube-public", NODE_LEASE_NAMESPACE)
NAMESPACE_FINALIZER: Final = "kubernetes"
"""Keeps a namespace, in `spec.finalizers`, until the namespace controller has emptied it."""
