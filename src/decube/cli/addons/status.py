"""Finds out whether an add-on works, and if not, why."""

from typing import TYPE_CHECKING, Final, Literal, NamedTuple

from decube.cli.addons.catalogue import Addon
from decube.cli.orchestrator.apply import get_or_none
from decube.cli.orchestrator.rollout import rollout_status
from decube.client.kubernetes.resource import Resource
from decube.kit.errors import Unavailable
from decube.kit.text import count_of
lazy from decube.kube.addons.manifests import image_of

if TYPE_CHECKING:
    from decube.cli.kubernetes.manifests import Manifest
    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.resource import Object

_PODS, _NODES, _EVENTS = (Resource("v1", name) for name in ("pods", "nodes", "events"))
_AWAITED_CONDITIONS: Final = {"CustomResourceDefinition": "Established", "GatewayClass": "Accepted"}
_PULL_FAILURES: Final = ("ErrImagePull", "ImagePullBackOff", "InvalidImageName")
_PULL_HINT: Final = (
    "check /etc/decube/registries.yaml on that node, put an archive of the image in its "
    "/etc/decube/images, or name another image with --image"
)


class AddonStatus(NamedTuple):
    """The state of an add-on. `detail` says how far it is, or what it waits for."""

    name: str
    state: Literal["disabled", "not ready", "ready"]
    image: str
    detail: str = ""
    addresses: tuple[str, ...] = ()
    hint: str = ""


async def read_status(api: KubernetesClient, addon: Addon) -> AddonStatus:
    """Return the state of an add-on in the cluster."""
    image = image_of(addon.workloads[0].obj) if addon.workloads else ""
    if not await is_enabled(api, addon):
        return AddonStatus(addon.name, "disabled", image)
    if addon.workloads and (installed := await get_or_none(api, addon.workloads[0].path)):
        image = image_of(installed)
    return await _read_status_of_objects(api, addon, image)


async def _read_status_of_objects(api: KubernetesClient, addon: Addon, image: str) -> AddonStatus:
    status, detail = AddonStatus(addon.name, "not ready", image), ""
    for manifest in sorted(addon.manifests, key=lambda item: item not in addon.workloads):
        if (current := await get_or_none(api, manifest.path)) is None:
            hint = f"`decube addons enable {addon.name}` creates it again"
            return status._replace(detail=f"{manifest.reference} is missing", hint=hint)
        if manifest.kind.name in ("DaemonSet", "Deployment"):
            if (problem := await _explain_workload(api, manifest, current)) is not None:
                return status._replace(detail=problem[0], hint=problem[1])
            if count := current["status"].get("desiredNumberScheduled"):
                detail = f"runs on {count_of(count, 'node')}"
        elif manifest.kind.name == "Service" and current["spec"]["type"] == "LoadBalancer":
            entries = current["status"]["loadBalancer"].get("ingress") or ()
            addresses = tuple(entry.get("ip") or entry["hostname"] for entry in entries)
            if not addresses:
                return status._replace(detail=f"{manifest.reference} has no address yet")
            status = status._replace(addresses=addresses)
        elif (awaited := _AWAITED_CONDITIONS.get(manifest.kind.name)) and (
            _condition(current, awaited).get("status") != "True"
        ):
            return status._replace(detail=f"{manifest.reference} is not {awaited.lower()} yet")
    return status._replace(state="ready", detail=detail)


async def is_enabled(api: KubernetesClient, addon: Addon) -> bool:
    """Return whether the cluster has an add-on, be it working or not."""
    marker = await get_or_none(api, addon.marker.path)
    return marker is not None and addon.owns(marker)


async def _explain_workload(
    api: KubernetesClient, workload: Manifest, current: Object
) -> tuple[str, str] | None:
    """Return what a workload waits for and what to do about it; None if it works."""
    try:
        is_rolled_out, progress = rollout_status(workload.kind.name, current)
    except Unavailable as error:
        is_rolled_out, progress = False, error.message
    if not is_rolled_out:
        reason, hint = await _explain_pods(api, workload)
        return "; ".join(filter(None, (progress, reason))), hint
    if workload.kind.name == "DaemonSet" and not current["status"].get("desiredNumberScheduled"):
        hint = "it starts by itself when a node joins; `decube nodes list` shows the nodes"
        return "the cluster has no node that can run it", hint
    return None


async def _explain_pods(api: KubernetesClient, workload: Manifest) -> tuple[str, str]:
    """Return why the first pod that is not ready waits, and what to do about it."""
    namespace, labels = workload.namespace, workload.obj["spec"]["selector"]["matchLabels"]
    selector = ",".join(f"{name}={value}" for name, value in labels.items())
    pods, _ = await api.list(_PODS, {"labelSelector": selector}, namespace)
    waiting = [
        pod
        for pod in pods
        if _condition(pod, "Ready").get("status") != "True"
        and not pod["metadata"].get("deletionTimestamp")
    ]
    if not waiting:
        hint = f"`decube describe -n {namespace} {workload.reference}` shows more"
        return "" if pods else await _last_warning(api, namespace, workload.name), hint
    pod = waiting[0]
    name, node = pod["metadata"]["name"], pod["spec"].get("nodeName")
    hint = f"`decube describe -n {namespace} pod/{name}` shows more"
    if not node:
        return _condition(pod, "PodScheduled").get("message", ""), hint
    current = await get_or_none(api, _NODES.path("", node))
    if current is None or _condition(current, "Ready").get("status") != "True":
        return f"the node {node} is not ready", f"`decube describe node/{node}` shows why"
    for container in pod["status"].get("containerStatuses") or ():
        state = container["state"].get("waiting") or {}
        if state.get("reason") in _PULL_FAILURES:
            return f"on {node}: {state.get('message') or state['reason']}", _PULL_HINT
        if ended := container.get("lastState", {}).get("terminated"):
            hint = f"`decube logs -n {namespace} {name} --previous` shows why"
            return f"on {node}: the container has exited with code {ended['exitCode']}", hint
    warning = await _last_warning(api, namespace, name)
    return f"on {node}: {warning or 'the pod is starting'}", hint


async def _last_warning(api: KubernetesClient, namespace: str, name: str) -> str:
    query = {"fieldSelector": f"involvedObject.name={name},type=Warning"}
    events, _ = await api.list(_EVENTS, query, namespace)
    events.sort(key=lambda event: event.get("lastTimestamp") or "")
    return str(events[-1]["message"]) if events else ""


def _condition(obj: Object, name: str) -> dict[str, str]:
    from decube.kube.conditions import find_condition

    conditions: list[dict[str, str]] | None = obj.get("status", {}).get("conditions")
    return find_condition(conditions, name)
