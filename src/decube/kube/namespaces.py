"""The namespaces that every cluster has, and the finalizer of all namespaces."""

import re
from typing import Final

NODE_LEASE_NAMESPACE: Final = "kube-node-lease"
SYSTEM_NAMESPACES: Final = ("default", "kube-system", "kube-public", NODE_LEASE_NAMESPACE)
NAMESPACE_FINALIZER: Final = "kubernetes"
"""Keeps a namespace, in `spec.finalizers`, until the namespace controller has emptied it."""
SCRATCH_PREFIX: Final = "decube-verify-"
_SCRATCH: Final = re.compile(SCRATCH_PREFIX + "[0-9a-f]{16}")


def is_scratch_namespace(name: str) -> bool:
    """Return whether a name is that of a short-lived copy that proves a backup."""
    return _SCRATCH.fullmatch(name) is not None
