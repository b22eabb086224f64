"""Combines the effects of each machine's loss into an application's verdict. It is pure."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, Final, cast

from msgspec.structs import replace

from decube.applications.status.survival.databases import (
    database_effects,
    instance_pods,
    stopped_database_effects,
)
from decube.applications.status.survival.fences import fence_effects
from decube.applications.status.survival.services import (
    ServiceLoss,
    daemon_pods,
    service_of,
    serving_pods,
)
from decube.applications.status.survival.volumes import node_of, volume_effects
from decube.applications.status.types import OUTCOMES, Effect, MachineLoss, Survival
from decube.kit.text import join_abbreviated
from decube.kube.nodes import is_node_ready, node_ips_of

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from decube.applications.status.survival.inputs import EntryPoint, SurvivalInputs
    from decube.applications.status.types import Outcome
    from decube.kube.api import Pod

_NAMES_MAX: Final = 5
_OTHER_ADDRESSES: Final = (
    "its clients try another machine's address: point DNS or a load balancer at all machines, or "
    "see `decube manual virtual-addresses`"
)


async def judge_survival(inputs: SurvivalInputs, *, names_all_machines: bool) -> Survival:
    """Return the verdict. Unless it `names_all_machines`, it names those of the application."""
    own = _machines_of(inputs)
    everywhere = [*_present_faults(inputs), *stopped_database_effects(inputs)]
    shares = _shares_of(inputs)
    losses, of_others = [], list(everywhere)
    for machine in sorted({*own, *inputs.nodes, *inputs.essential_servers}):
        effects = [*_entry_point_effects(inputs, machine), *fence_effects(inputs, machine)]
        effects += _share_effects(shares, inputs, machine)
        if machine in own:
            await asyncio.sleep(0)
            effects += (*volume_effects(inputs, machine), *database_effects(inputs, machine))
            effects += ServiceLoss(inputs, machine).effects()
        if machine in own or (effects and names_all_machines):
            losses.append(_new_loss(machine, [*everywhere, *effects]))
        else:
            of_others += effects
    if {*inputs.nodes, *inputs.essential_servers} - {loss.machine for loss in losses}:
        losses.append(_new_loss("", of_others))
    return Survival(
        outcome=_worst(loss.outcome for loss in losses),
        summary=_summarize(losses),
        machines=losses,
        conditions=list(_conditions(inputs)),
    )


def _machines_of(inputs: SurvivalInputs) -> set[str]:
    """Return the machines with the application's pods or volumes."""
    pods = [pod for replicas in inputs.replicas for pod in replicas.pods]
    pods += (pod for daemons in daemon_pods(inputs).values() for pod in daemons)
    names = {pod["spec"].get("nodeName", "") for pod in (*pods, *instance_pods(inputs))}
    return (names | set(map(node_of, inputs.volumes.values()))) - {""}


def _present_faults(inputs: SurvivalInputs) -> Iterator[Effect]:
    """Yield the services that do not work even with all machines."""
    serving = set(map(service_of, serving_pods(cast("list[Pod]", inputs.observed.pods), inputs)))
    for name in inputs.unready_services:
        if name not in serving:
            yield Effect(name, "unknown", "it is not ready now")


def _shares_of(inputs: SurvivalInputs) -> set[tuple[str, str]]:
    """Return the services and volumes that use NFS, each with a server."""
    sources: list[tuple[str, Any]] = [
        (service_of(pod), source)
        for pod in cast("list[Pod]", inputs.observed.pods)
        for source in pod["spec"].get("volumes") or ()
    ]
    sources += ((f"volume {n}", v.volume["spec"]) for n, v in inputs.volumes.items() if v.volume)
    return {(subject, source["nfs"]["server"]) for subject, source in sources if "nfs" in source}


def _share_effects(
    shares: Iterable[tuple[str, str]], inputs: SurvivalInputs, machine: str
) -> Iterator[Effect]:
    node = inputs.nodes.get(machine)
    for subject, server in sorted(shares):
        if server == machine or (node and server in node_ips_of(node)):
            detail = "its NFS server is this machine"
            yield Effect(subject, "fails", detail, "use a replicated volume")


def _entry_point_effects(inputs: SurvivalInputs, machine: str) -> Iterator[Effect]:
    node = inputs.nodes.get(machine)
    addresses = set(node_ips_of(node)) if node else set()
    for entry in inputs.entry_points:
        if entry.is_virtual and machine in inputs.essential_servers:
            detail = "its address disappears without a server"
            yield Effect(entry.subject, "fails", detail, inputs.advice_on_servers)
        elif set(entry.proxy_nodes) == {machine}:
            detail = "the ingress controller runs only on this machine"
            yield Effect(entry.subject, "fails", detail, "run it on a second machine")
        elif entry.addresses and addresses.issuperset(entry.addresses):
            detail = "its only address is that of this machine"
            yield Effect(entry.subject, "fails", detail, "add a machine")


def _conditions(inputs: SurvivalInputs) -> Iterator[str]:
    """Yield what the verdict takes for granted, because the cluster cannot see it."""
    if any(_has_addresses_of_nodes(entry, inputs) for entry in inputs.entry_points):
        yield _OTHER_ADDRESSES
    if any(entry.is_virtual for entry in inputs.entry_points):
        yield "its clients can wait some seconds, in which a virtual address moves"
    if subjects := [entry.subject for entry in inputs.entry_points if not entry.addresses]:
        yield f"the way to {subjects[0]} outlives the machine: the cluster knows no address of it"


def _has_addresses_of_nodes(entry: EntryPoint, inputs: SurvivalInputs) -> bool:
    ready = (node for node in inputs.nodes.values() if is_node_ready(node))
    return any(address in entry.addresses for node in ready for address in node_ips_of(node))


def _new_loss(machine: str, effects: Iterable[Effect]) -> MachineLoss:
    if not machine:
        effects = (
            replace(effect, detail=effect.detail.replace("this machine", "one machine"))
            for effect in effects
        )
    ordered = sorted(dict.fromkeys(effects), key=lambda effect: -OUTCOMES.index(effect.outcome))
    outcome = _worst(effect.outcome for effect in ordered)
    return MachineLoss(machine=machine, outcome=outcome, effects=ordered)


def _worst(outcomes: Iterable[Outcome]) -> Outcome:
    return max(outcomes, key=OUTCOMES.index, default="survives")


def _summarize(losses: list[MachineLoss]) -> str:
    outcome = _worst(loss.outcome for loss in losses)
    if outcome == "survives":
        return "survives the loss of any one machine"
    if outcome == "recovers":
        return "survives the loss of any one machine, at worst with an interruption"
    names = [loss.machine or "another machine" for loss in losses if loss.outcome == outcome]
    verb = "does not survive" if outcome == "fails" else "may not survive"
    return f"{verb} the loss of {join_abbreviated(names, _NAMES_MAX, ' or ')}"
