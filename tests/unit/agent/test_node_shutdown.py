"""A shutdown fails only the pods that can be replaced without a loss, or cannot restart."""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

import pytest

from decube.agent.node_shutdown import should_restart_pod_after_reboot

if TYPE_CHECKING:
    from decube.kube.api import Pod

ON_DISK, IN_MEMORY = {"emptyDir": {}}, {"emptyDir": {"medium": "Memory"}}


@pytest.mark.parametrize(
    ("owner", "policy", "volume", "restarts"),
    [
        ("", "Always", IN_MEMORY, True),
        ("", "Never", ON_DISK, False),
        ("ReplicaSet", "Always", IN_MEMORY, False),
        ("ReplicaSet", "Always", ON_DISK, True),
        ("Job", "OnFailure", ON_DISK, False),
    ],
)
def test_which_pods_restart(
    owner: str, policy: str, volume: dict[str, object], *, restarts: bool
) -> None:
    """A reboot deleted the `emptyDir` volumes of all Deployments."""
    metadata = {"ownerReferences": [{"kind": owner, "controller": True}] if owner else []}
    spec = {"restartPolicy": policy, "volumes": [{"name": "data", **volume}]}
    pod = cast("Pod", {"metadata": metadata, "spec": spec})
    assert should_restart_pod_after_reboot(pod, is_static=False) == restarts
