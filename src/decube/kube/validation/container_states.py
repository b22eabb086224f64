"""Validation of the changes of container states in a pod's status."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, cast

from decube.kube.pods import init_and_regular_containers
from decube.kube.restart_policies import has_restart_all_containers_rule, should_restart_container

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.kube.api import ContainerStatus, Pod
    from decube.kube.field_errors import FieldErrorList
    from decube.kube.metadata import Object

_STATUS_LISTS: Final = ("containerStatuses", "initContainerStatuses", "ephemeralContainerStatuses")


def validate_container_state_transitions(pod: Pod, old: Pod, errors: FieldErrorList) -> None:
    """Validate that only restartable containers leave the state `terminated`.

    Like `ValidateContainerStateTransition`. Ephemeral containers never restart.
    """
    status, old_status = (
        cast("Object", pod.get("status", {})),
        cast("Object", old.get("status", {})),
    )
    for field in _STATUS_LISTS:
        if old_statuses := old_status.get(field):
            statuses = status.get(field) or ()
            _validate_terminated_container_restarts(
                statuses, old_statuses, old, f"status.{field}", errors
            )


def _validate_terminated_container_restarts(
    statuses: Sequence[ContainerStatus],
    old_statuses: Sequence[ContainerStatus],
    old: Pod,
    path: str,
    errors: FieldErrorList,
) -> None:
    live = {item["name"] for item in statuses if "terminated" not in item.get("state", {})}
    restarts = [
        (index, status["name"], terminated.get("exitCode", 0))
        for index, status in enumerate(old_statuses)
        if (terminated := status.get("state", {}).get("terminated")) is not None
        and status["name"] in live
    ]
    if not restarts:
        return
    restartable = {item["name"]: item for item in init_and_regular_containers(old["spec"])}
    policy = old["spec"].get("restartPolicy", "")
    may_restart_all = has_restart_all_containers_rule(old)
    for index, name, exit_code in restarts:
        container = restartable.get(name)
        if container is None or not (
            may_restart_all or should_restart_container(container, policy, exit_code)
        ):
            detail = "may not be transitioned to non-terminated state"
            errors.forbidden(f"{path}[{index}].state", detail)
