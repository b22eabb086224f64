"""How much of a node's resources a pod requests, in thousandths of a core, bytes and pieces."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.model.quantities import parse_quantity

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.parts.orchestrator.scheduler.stored import Container, PodSpec

Amounts = dict[str, int]
CPU: Final = "cpu"
MEMORY: Final = "memory"
PODS: Final = "pods"
# What a container without requests counts as when nodes are compared.
_USUAL: Final = {CPU: 100, MEMORY: 200 * 1024 * 1024}


def amounts_of(texts: Mapping[str, str]) -> Amounts:
    """Read the amounts of resources."""
    return {
        name: parse_quantity(text).milli if name == CPU else parse_quantity(text).value
        for name, text in texts.items()
    }


def requests_of(spec: PodSpec, usual: Mapping[str, int] | None = None) -> Amounts:
    """Return what a pod needs at its worst moment.

    Containers run together. Init containers run one after the other, before them; those that
    restart always keep running. `usual` is for containers that request nothing.
    """
    usual = {} if usual is None else usual
    running: Amounts = {}
    peak: Amounts = {}
    for container in spec.init_containers:
        needed = _needed(container, usual)
        if container.restart_policy == "Always":
            running = _sum(running, needed)
            needed = running
        else:
            needed = _sum(running, needed)
        peak = _largest(peak, needed)
    for container in spec.containers:
        running = _sum(running, _needed(container, usual))
    of_pod = amounts_of({**spec.resources.limits, **spec.resources.requests})
    return _sum({**_largest(peak, running), **of_pod}, amounts_of(spec.overhead))


def compared_requests_of(spec: PodSpec) -> tuple[int, int]:
    """Return the processor time and memory with which nodes are compared."""
    found = requests_of(spec, _USUAL)
    return found[CPU], found[MEMORY]


def _needed(container: Container, usual: Mapping[str, int]) -> Amounts:
    stated = amounts_of({**container.resources.limits, **container.resources.requests})
    return {**usual, **stated}


def _sum(one: Amounts, other: Amounts) -> Amounts:
    return {name: one.get(name, 0) + other.get(name, 0) for name in {**one, **other}}


def _largest(one: Amounts, other: Amounts) -> Amounts:
    return {name: max(one.get(name, 0), other.get(name, 0)) for name in {**one, **other}}
