"""The kubectl-like commands, one module for each.

Help imports them all, so they import the Kubernetes client and the model inside functions.
"""

from typing import Final

OBJECT_COMMANDS: Final = frozenset(
    {"get", "describe", "delete", "scale", "rollout", "wait", "drain", "events", "run", "top"}
)
"""The commands whose arguments complete to Kubernetes resource types and names."""
