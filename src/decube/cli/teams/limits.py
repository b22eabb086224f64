"""The limits of a team: their options, and the ResourceQuota and LimitRange that enforce them."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Annotated, Any, Final

from cyclopts import Parameter

from decube.kit.errors import Invalid

NAME: Final = "team"
"""The name of the ResourceQuota and of the LimitRange."""
# For each option: its resource in the quota, its default, and its minimum.
_LIMITS: Final = {
    "cpu": ("requests.cpu", "4", "20m"),
    "memory": ("limits.memory", "8Gi", "64Mi"),
    "ephemeral_storage": ("limits.ephemeral-storage", "20Gi", "64Mi"),
    "storage": ("requests.storage", "50Gi", "0"),
    "pods": ("pods", "50", "0"),
    "claims": ("persistentvolumeclaims", "20", "0"),
    "services": ("services", "50", "0"),
    "node_ports": ("services.nodeports", "0", "0"),
    "load_balancers": ("services.loadbalancers", "0", "0"),
    "objects": ("decube.io/objects", "10000", "10"),
    "object_bytes": ("decube.io/object-bytes", "64Mi", "64Ki"),
    "active_runs": ("decube.io/active-runs", "5", "0"),
    "job_bytes": ("decube.io/job-bytes", "10Gi", "0"),
}
_VALUE_MAX: Final = 2**63 - 1


def _option(option: str, what: str) -> Parameter:
    return Parameter(help=f"{what}; at first {_LIMITS[option][1]}.", group="Limits")


@Parameter(name="*")
@dataclass(frozen=True, kw_only=True)
class Limits:
    """The limits that the user has given."""

    cpu: Annotated[str, _option("cpu", "The CPU requests of all pods")] = ""
    memory: Annotated[str, _option("memory", "The memory limits of all pods")] = ""
    ephemeral_storage: Annotated[
        str, _option("ephemeral_storage", "Their limits for logs and temporary files")
    ] = ""
    storage: Annotated[str, _option("storage", "The size of all claims")] = ""
    pods: Annotated[int | None, _option("pods", "Pods that have not finished")] = None
    claims: Annotated[int | None, _option("claims", "PersistentVolumeClaims")] = None
    services: Annotated[int | None, _option("services", "Services")] = None
    node_ports: Annotated[int | None, _option("node_ports", "Node ports")] = None
    load_balancers: Annotated[
        int | None, _option("load_balancers", "Services of the type LoadBalancer")
    ] = None
    objects: Annotated[int | None, _option("objects", "Stored objects of all kinds")] = None
    object_bytes: Annotated[str, _option("object_bytes", "Their size in the store")] = ""
    active_runs: Annotated[int | None, _option("active_runs", "Runs on executors at once")] = None
    job_bytes: Annotated[str, _option("job_bytes", "The size of its jobs, runs, logs, files")] = ""

    def by_resource(self) -> dict[str, str]:
        """Return these limits as the `hard` of a quota. Raises `Invalid`."""
        return {
            resource: _parse_limit(option, str(value))
            for option, (resource, _, _) in _LIMITS.items()
            if (value := getattr(self, option)) not in (None, "")
        }


def _parse_limit(option: str, text: str) -> str:
    from decube.kube.quantities import parse_quantity

    _, default, minimum = _LIMITS[option]
    name = option.replace("_", "-")
    try:
        quantity = parse_quantity(text.strip())
    except ValueError:
        raise Invalid(f'--{name} is not a quantity like {default}: "{text}"', field=name) from None
    if quantity.nano < parse_quantity(minimum).nano:
        raise Invalid(f"--{name} must be at least {minimum}, not {text}", field=name)
    if quantity.value > _VALUE_MAX:
        raise Invalid(f"--{name} is too large: {text}", field=name)
    return str(quantity if option == "cpu" else quantity._replace(nano=quantity.value * 10**9))


def quota_spec(given: Mapping[str, str], stored: Mapping[str, str]) -> dict[str, Any]:
    """Return the spec of a team's quota. Limits that are not given keep their stored values."""
    hard = {resource: stored.get(resource, default) for resource, default, _ in _LIMITS.values()}
    return {"hard": {**hard, **given}}


def limit_range_spec(hard: Mapping[str, str]) -> dict[str, Any]:
    """Return the defaults without which a quota rejects containers that state no resources."""
    from decube.kube.quantities import Quantity, parse_quantity

    def share(option: str, at_most: str, divisor: int = 4) -> str:
        """Return a default that leaves room for several containers in a small quota."""
        total = parse_quantity(hard[_LIMITS[option][0]])
        unit = parse_quantity("1m" if option == "cpu" else "1Mi")
        nano = max(1, total.nano // divisor // unit.nano) * unit.nano
        return str(Quantity(min(nano, parse_quantity(at_most).nano), unit.family))

    limits = {
        "memory": share("memory", "512Mi"),
        "ephemeral-storage": share("ephemeral_storage", "1Gi"),
    }
    requests = {
        "cpu": share("cpu", "50m", 20),
        "memory": share("memory", "64Mi"),
        "ephemeral-storage": share("ephemeral_storage", "16Mi"),
    }
    return {"limits": [{"type": "Container", "default": limits, "defaultRequest": requests}]}
