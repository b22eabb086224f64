"""Completion of objects of the orchestrator: types first, then names.

Like `cli.candidates`, it does not import the argument parser.
"""

import asyncio
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Final

from decube.cli.orchestrator.access import find_access
from decube.kit.errors import NotFound

if TYPE_CHECKING:
    from decube.cli.candidates import Typed
    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.discovery import ResourceMapper
    from decube.client.kubernetes.kubeconfig import ClientConfig

_TIMEOUT_S: Final = 1.0


def object_candidates(typed: "Typed") -> Iterator[tuple[str, str]]:
    """Yield types and names for the unfinished word. Raises `DecubeError`."""
    is_reference = typed.option == "--for" and typed.arguments[0] == "events"
    if typed.option not in ("", "--namespace") and not is_reference:
        return
    if not typed.option and (
        typed.arguments[0] in ("events", "run", "top") or typed.current.startswith("-")
    ):
        return
    if not typed.option and typed.arguments == ["rollout"]:
        return
    file = typed.options.get("--kubeconfig")
    access = find_access(typed, Path(file) if file else None)
    for found in asyncio.run(_read(typed, access)):
        if found.startswith(typed.current) and found not in typed.arguments[1:]:
            yield found, ""


async def _read(typed: "Typed", access: "ClientConfig") -> list[str]:
    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.discovery import discover_resources

    api = KubernetesClient(access, timeout_s=_TIMEOUT_S)
    try:
        kinds = await discover_resources(api)
        namespace = typed.options.get("--namespace") or access.namespace
        return await _names(api, kinds, typed, namespace)
    finally:
        api.close()


async def _names(
    api: "KubernetesClient", kinds: "ResourceMapper", typed: "Typed", namespace: str
) -> list[str]:
    before = typed.arguments[2 if typed.arguments[0] == "rollout" else 1 :]
    kind_name, slash, _ = typed.current.partition("/")
    if typed.option == "--namespace":
        kind_name, slash = "namespaces", ""
    elif typed.arguments[0] == "drain":
        kind_name, slash = "nodes", ""
    elif not slash and before and "/" not in before[0]:
        kind_name = before[0]
    elif not slash:
        return sorted({one.plural for one in kinds if "list" in one.verbs})
    try:
        (kind,) = kinds.named(kind_name)
    except (NotFound, ValueError):
        return []
    found, _ = await api.list(kind.resource, {}, namespace if kind.is_namespaced else "")
    return [(f"{kind_name}/" if slash else "") + one["metadata"]["name"] for one in found]
