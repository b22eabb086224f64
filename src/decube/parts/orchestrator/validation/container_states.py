"""Validation of the changes of container states in a pod's status."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, cast

from decube.parts.orchestrator.model.pods import init_and_regular_containers
from decube.parts.orchestrator.model.restart_policies import (
    has_restart_all_containers_rule,
    should_restart_container,
)

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.api import Pod
    from decube.parts.orchestrator.model.field_errors import FieldErrorList
    from decube.parts.orchestrator.model.metadata import Object

_STATUS_LISTS: Final = ("containerStatuses", "initContainerStatuses", "ephemeralContainerStatuses")


def validate_container_state_transitions(pod: Pod, old: Pod, errors: FieldErrorList) -> None:
    """Validate that only restartable containers leave the state `terminated`.

    Like `ValidateContainerStateTransition`. Ephemeral containers never restart.
    """
    restartable = {item["name"]: item for item in init_and_regular_containers(old["spec"])}
    policy, may_restart_all = (
        old["spec"].get("restartPolicy", ""),
        has_restart_all_containers_rule(old),
    )
    for field in _STATUS_LISTS:
        statuses, old_statuses = (
            cast("Object", item.get("status", {})).get(field) or () for item in (pod, old)
        )
        live = {item["name"] for item in statuses if "terminated" not in item.get("state", {})}
        for index, status in enumerate(old_statuses):
            terminated = status.get("state", {}).get("terminated")
            if terminated is None or status["name"] not in live:
                continue
            container, exit_code = restartable.get(status["name"]), terminated.get("exitCode", 0)
            if container is None or not (
                may_restart_all or should_restart_container(container, policy, exit_code)
            ):
                detail = "may not be transitioned to non-terminated state"
                errors.forbidden(f"status.{field}[{index}].state", detail)
