"""Which pods a drain evicts, and which ones it must not touch without an option."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Annotated, Final

from cyclopts import Parameter

from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from decube.client.kubernetes.resource import Object

_MIRROR: Final = "kubernetes.io/config.mirror"
_FINISHED: Final = ("Succeeded", "Failed")
_NAMES_MAX: Final = 5


@Parameter(name="*")
@dataclass(frozen=True, kw_only=True)
class DrainRules:
    """What a drain may do."""

    ignore_daemonsets: Annotated[
        bool, Parameter(negative=(), help="Leave pods of daemon sets: they would come back.")
    ] = False
    delete_emptydir_data: Annotated[
        bool, Parameter(negative=(), help="Evict pods whose emptyDir volumes are then lost.")
    ] = False
    force: Annotated[
        bool, Parameter(negative=(), help="Evict pods that no controller starts again.")
    ] = False


def plan_drain(pods: Sequence["Object"], rules: DrainRules) -> list["Object"]:
    """Return the pods to evict. Raises `Invalid` if an option is missing."""
    evicted, refused = [], dict[str, list[str]]()
    for pod in pods:
        metadata = pod["metadata"]
        is_record = not pod["spec"].get("containers")
        if is_record or _MIRROR in (metadata.get("annotations") or {}):
            continue
        owners = {
            one["kind"] for one in metadata.get("ownerReferences") or () if one.get("controller")
        }
        is_finished = (pod.get("status") or {}).get("phase") in _FINISHED
        if "DaemonSet" in owners and not is_finished:
            if not rules.ignore_daemonsets:
                refused.setdefault("--ignore-daemonsets", []).append(metadata["name"])
            continue
        if not is_finished and not owners and not rules.force:
            refused.setdefault("--force", []).append(metadata["name"])
        has_data = any("emptyDir" in one for one in pod["spec"].get("volumes") or ())
        if not is_finished and has_data and not rules.delete_emptydir_data:
            refused.setdefault("--delete-emptydir-data", []).append(metadata["name"])
        evicted.append(pod)
    if refused:
        reasons = [f"{option} for {_some(names)}" for option, names in refused.items()]
        raise Invalid(
            f"the node was not changed: it needs {' and '.join(reasons)}",
            hint="`decube drain --help` says what these options do",
        )
    return evicted


def _some(names: Sequence[str]) -> str:
    more = f" and {len(names) - _NAMES_MAX} more" if len(names) > _NAMES_MAX else ""
    return ", ".join(names[:_NAMES_MAX]) + more
