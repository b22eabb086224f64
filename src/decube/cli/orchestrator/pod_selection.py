"""Chooses the pod and container for `logs`, `exec` and `port-forward`, as kubectl does."""

from typing import TYPE_CHECKING, Annotated, Final, NamedTuple

from cyclopts import Parameter

from decube.cli.kubernetes.options import Session, parse_targets
from decube.cli.parsing.values import ALLOW_EMPTY
from decube.cli.terminal.errors import report
from decube.kit.errors import Invalid, NotFound

if TYPE_CHECKING:
    from decube.client.kubernetes.resource import Object
    from decube.kube.api import Pod

PodReference = Annotated[
    str, Parameter(help="A pod's name, or TYPE/NAME for one of its pods, like deploy/web.")
]
ContainerName = Annotated[
    str,
    Parameter(name=["--container", "-c"], help="The container; by default the first."),
    ALLOW_EMPTY,
]
_DEFAULT_CONTAINER_ANNOTATION: Final = "kubectl.kubernetes.io/default-container"
_MAIN_CONTAINER: Final = "main"
_FILL_CONTAINER: Final = "fill-volumes"
"""`decube deploy` adds this init container, which no user looks for."""


class SelectedPods(NamedTuple):
    """The object that the user has named, and its pods, the most useful one first."""

    obj: Object
    pods: list[Pod]


async def select_pods(session: Session, reference: str) -> SelectedPods:
    """Return the pod of this name, or the pods of a workload or Service. Raises `DecubeError`."""
    if not reference:
        raise Invalid("name a pod, or TYPE/NAME like deploy/web")
    kinds = await session.kinds()
    ((kind, (name,)), *_) = parse_targets(
        kinds, [reference if "/" in reference else f"pod/{reference}"]
    )
    try:
        obj = await session.api.get(kind.resource, session.namespace_of(kind), name)
    except NotFound as error:
        error.details = {
            "hint": f"`decube get {kind.plural} -A` shows the {kind.plural} of all namespaces"
            + ("" if "/" in reference else f"; deploy/{name} would name a Deployment")
        }
        raise
    if kind.name == "Pod":
        return SelectedPods(obj, [obj])  # type: ignore[list-item]  # the kind is checked
    pods = await list_pods(session, _pod_selector(obj, kind.reference(name)))
    if not pods:
        raise NotFound(
            f"{kind.reference(name)} has no pods",
            hint=f"`decube describe {reference}` shows its state and events",
        )
    return SelectedPods(obj, most_useful_first(pods))


async def list_pods(session: Session, selector: str) -> list[Pod]:
    """Return the pods of the namespace that match a label selector, without records."""
    from decube.kube.kinds import PODS
    from decube.kube.pods import has_no_containers

    pods, _ = await session.api.list(PODS, {"labelSelector": selector}, session.namespace)
    return [pod for pod in pods if not has_no_containers(pod)]


def _pod_selector(obj: Object, reference: str) -> str:
    """Return the label selector of an object's pods, as text. Raises `Invalid`."""
    from decube.model.selector import read_selector

    match obj:  # A custom resource can have any spec.
        case {"spec": {"selector": dict(selector)}}:
            is_label_map = all(isinstance(value, str) for value in selector.values())
            if text := str(read_selector({"matchLabels": selector} if is_label_map else selector)):
                return text
    raise Invalid(
        f"{reference} does not select pods",
        hint="name a pod, a Service with a selector, or a workload like deploy/web or job/x",
    )


def most_useful_first(pods: list[Pod]) -> list[Pod]:
    """Sort pods like `podutils.ByLogging`: ready ones, then those that run or have run."""
    from decube.kube.metadata import is_terminating
    from decube.kube.pods import is_ready, phase_of

    def usefulness(pod: Pod) -> tuple[bool, bool, bool, bool, str]:
        phase, created = phase_of(pod), pod["metadata"].get("creationTimestamp") or ""
        return (
            not is_terminating(pod),
            is_ready(pod),
            phase == "Running",
            phase != "Pending",
            created,
        )

    return sorted(pods, key=usefulness, reverse=True)


def select_container(pod: Pod, requested: str) -> str:
    """Return the requested container, or the default one with a note. Raises `Invalid`."""
    from decube.kube.databases.instances import is_instance
    from decube.kube.metadata import annotations_of, name_of
    from decube.kube.pods import all_containers

    names = [container["name"] for container in all_containers(pod["spec"])]
    if not pod["spec"].get("containers"):
        raise Invalid(f"pod {name_of(pod)} has no containers")
    if requested == _MAIN_CONTAINER and is_instance(pod):  # The operator names it otherwise.
        return str(pod["spec"]["containers"][0]["name"])
    if requested and requested not in names:
        raise Invalid(
            f'pod {name_of(pod)} has no container "{requested}"',
            field="container",
            hint=f"its containers are: {', '.join(names)}",
        )
    if (chosen := requested or annotations_of(pod).get(_DEFAULT_CONTAINER_ANNOTATION)) in names:
        return str(chosen)
    first = pod["spec"]["containers"][0]["name"]
    if others := [name for name in names if name not in (first, _FILL_CONTAINER)]:
        report(f"using container {first} of pod {name_of(pod)}; -c selects {' or '.join(others)}")
    return first


def require_running(pod: Pod) -> None:
    """Raise `Invalid` unless a pod is in the phase `Running`."""
    from decube.kube.metadata import name_of, namespace_of
    from decube.kube.pods import phase_of

    if (phase := phase_of(pod)) != "Running":
        raise Invalid(
            f"pod {name_of(pod)} is not running: its phase is {phase or 'unknown'}",
            hint=f"`decube describe pod {name_of(pod)} -n {namespace_of(pod)}` shows why",
        )
