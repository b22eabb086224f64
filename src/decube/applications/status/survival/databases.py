"""What the loss of one machine does to the replicated databases of an application. It is pure."""

from __future__ import annotations

from typing import TYPE_CHECKING, cast

from decube.applications.status.survival.services import service_of
from decube.applications.status.types import Effect
from decube.kube.databases.instances import database_of, is_instance, is_primary
from decube.kube.databases.replicated import (
    DATABASE_LABEL,
    is_replicated_database,
    is_stopped,
    status_of,
)
from decube.kube.pods import is_active

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.applications.status.survival.inputs import SurvivalInputs
    from decube.kube.api import Pod


def instance_pods(inputs: SurvivalInputs) -> list[Pod]:
    """Return the pods of the application's replicated databases."""
    pods = cast("list[Pod]", inputs.observed.pods)
    return [pod for pod in pods if is_instance(pod) and is_active(pod)]


def stopped_database_effects(inputs: SurvivalInputs) -> Iterator[Effect]:
    """Yield an effect for each database that has no standby to take over, since none runs."""
    for workload in filter(is_replicated_database, inputs.observed.objects.values()):
        if is_stopped(workload):
            detail = "it is stopped, and needs the machine of its last primary to start"
            yield Effect(service_of(workload), "unknown", detail, "start it")


def database_effects(inputs: SurvivalInputs, machine: str) -> Iterator[Effect]:
    """Yield an effect for each database with an instance on a machine."""
    here = [pod for pod in instance_pods(inputs) if pod["spec"].get("nodeName") == machine]
    for workload in filter(is_replicated_database, inputs.observed.objects.values()):
        cluster = workload["metadata"]["labels"][DATABASE_LABEL]
        pods = [pod for pod in here if database_of(pod) == cluster]
        if not pods or is_stopped(workload):
            continue
        name, status = service_of(workload), status_of(workload)
        if status.state != "Ready":
            yield Effect(name, "fails", f"it lacks a standby: {status.detail}", status.next_step)
        elif machine in inputs.essential_servers:
            detail = "no server is left to manage its instances"
            yield Effect(name, "fails", detail, inputs.advice_on_servers)
        elif any(map(is_primary, pods)):
            yield Effect(name, "recovers", "a standby takes over, with every commit")
        else:
            yield Effect(name, "survives", "it keeps its primary and a standby")
