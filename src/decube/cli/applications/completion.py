"""The names of applications, services, revisions and images, for shell completion."""

from typing import TYPE_CHECKING

from decube.applications.names import SERVICE_LABEL, WORKLOAD_KINDS
from decube.applications.revisions import read_revisions
from decube.applications.status.client import list_statuses

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.client.kubernetes.client import KubernetesClient


async def application_candidates(
    api: KubernetesClient, arguments: Sequence[str], option: str, namespace: str
) -> list[str]:
    """Return what can follow `decube apps ARGUMENTS`. Raises `DecubeError`."""
    verb, *names = arguments
    if verb in ("run", "exec", "restart", "scale", "cp"):  # They take no application's name.
        return []
    if not names and not option and verb != "list":
        return sorted({status.name for status in await list_statuses(api, namespace)})
    if not names or (verb, option) not in (("logs", ""), ("rollback", "--to")):
        return []
    history = await read_revisions(api, namespace or names[0], names[0])
    if option:
        return [str(revision.number) for revision in history if revision.state == "deployed"]
    workloads = (obj for r in history[-1:] for obj in r.objects if obj["kind"] in WORKLOAD_KINDS)
    return sorted({obj["metadata"]["labels"][SERVICE_LABEL] for obj in workloads} - set(names[1:]))


async def image_candidates(
    api: KubernetesClient, namespace: str, given: Sequence[str]
) -> list[str]:
    """Return the names of a namespace's images that are not `given`. Raises `DecubeError`."""
    from decube.images.push import images_path

    images = (await api.call("GET", images_path(namespace)))["images"]
    return sorted({image["name"] for image in images} - set(given))
