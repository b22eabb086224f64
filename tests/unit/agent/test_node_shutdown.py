"""A shutdown fails only the pods that can be replaced without a loss, or cannot restart."""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

import pytest

from decube.agent.node_shutdown import should_restart_pod_after_reboot
from decube.kube.docker.pods import RESTARTS_IN_PLACE

if TYPE_CHECKING:
    from decube.kube.api import Pod

ON_DISK, IN_MEMORY = {"emptyDir": {}}, {"emptyDir": {"medium": "Memory"}}
CLAIM = {"persistentVolumeClaim": {"claimName": "data"}}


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
    assert should_restart_pod_after_reboot(pod, is_static=False, is_last_node=True) == restarts


@pytest.mark.parametrize(
    ("volume", "is_last_node", "restarts"),
    [(IN_MEMORY, True, True), (IN_MEMORY, False, False), (CLAIM, False, True)],
)
def test_a_compose_service_keeps_its_container_unless_it_can_serve_elsewhere(
    volume: dict[str, object], *, is_last_node: bool, restarts: bool
) -> None:
    owners = [{"kind": "ReplicaSet", "controller": True}]
    metadata = {"ownerReferences": owners, "annotations": {RESTARTS_IN_PLACE: "true"}}
    pod = cast("Pod", {"metadata": metadata, "spec": {"volumes": [{"name": "data", **volume}]}})
    found = should_restart_pod_after_reboot(pod, is_static=False, is_last_node=is_last_node)
    assert found == restarts
