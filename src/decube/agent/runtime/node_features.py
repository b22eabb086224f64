"""Reports the features of the container runtime in the status of its Node."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.kit.errors import DecubeError

if TYPE_CHECKING:
    from decube.cri.client import ContainerRuntime
    from decube.kube.api import NodeStatus


async def read_runtime_handlers_and_features(runtime: ContainerRuntime) -> NodeStatus:
    """Return `status.runtimeHandlers` and `status.features`, or nothing if the runtime is down."""
    try:
        handlers = await runtime.features_by_handler()
    except DecubeError:
        return {}
    return {
        "runtimeHandlers": [
            {
                "name": name,
                "features": {
                    "recursiveReadOnlyMounts": features.has_recursive_read_only_mounts,
                    "userNamespaces": features.has_user_namespaces,
                },
            }
            for name, features in sorted(handlers.items())
        ],
        "features": {"supplementalGroupsPolicy": handlers[""].has_supplemental_groups_policy},
    }
