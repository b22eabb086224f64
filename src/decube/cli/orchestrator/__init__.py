"""The kubectl-like commands, one module for each.

So that their help starts fast, they import the Kubernetes client and the model inside functions.
"""

from typing import Final

POD_COMMANDS: Final = frozenset({"logs", "exec", "port-forward"})
"""The commands whose first argument is a pod, or TYPE/NAME for one of its pods."""
OBJECT_COMMANDS: Final = POD_COMMANDS | frozenset(
    {
        *("get", "describe", "delete", "scale", "rollout", "wait", "drain", "events", "run", "top"),
        "history",
        "why",
    }
)
"""The commands whose arguments complete to Kubernetes resource types and names."""
