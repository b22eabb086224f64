"""The requests of a pod's unallocated claims, with their classes resolved."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from decube.kube.metadata import Object
    from decube.scheduler.devices.selectors import DeviceSelector


class Unallocatable(Exception):
    """A pod's claims cannot be allocated on any node. The message says why."""


class Constraint(NamedTuple):
    """An attribute that the devices of some requests must share, or must not share."""

    id: tuple[int, int]
    """The positions of its claim, and of the constraint in it."""
    attribute: str
    is_distinct: bool


@dataclass(frozen=True, slots=True, eq=False)
class Alternative:
    """An exact request, or one entry of a `firstAvailable` list."""

    claim: int
    """The position of its claim."""
    name: str
    """`REQUEST` or `REQUEST/SUBREQUEST`."""
    preference: int | None
    """Its position in `firstAvailable`."""
    spec: Object
    device_class: Object
    selectors: list[tuple[str, DeviceSelector]]
    """Each with its origin, for messages."""
    constraints: list[Constraint]

    @property
    def is_admin(self) -> bool:
        """Whether it asks for admin access, which ignores other claims and takes nothing."""
        return bool(self.spec.get("adminAccess"))

    @property
    def takes_all(self) -> bool:
        """Whether it needs every matching device."""
        return self.spec.get("allocationMode") == "All"

    def is_among(self, names: Sequence[str] | None) -> bool:
        """Return whether the `requests` of a constraint or a configuration include it."""
        return _is_among(self.name, names)


def parse_requests(
    specs: Sequence[Object], classes: Mapping[str, Object]
) -> list[list[Alternative]]:
    """Return the alternatives of each request of some claim specs. Raises `Unallocatable`."""
    parsed = []
    for claim, spec in enumerate(specs):
        for request in spec["devices"].get("requests") or ():
            name = request["name"]
            choices: list[tuple[str, int | None, Object]] = [
                (f"{name}/{item['name']}", index, item)
                for index, item in enumerate(request.get("firstAvailable") or ())
            ]
            choices = choices or [(name, None, request.get("exactly", {}))]
            parsed.append([_new_alternative(claim, spec, choice, classes) for choice in choices])
    return parsed


def _new_alternative(
    claim: int, spec: Object, choice: tuple[str, int | None, Object], classes: Mapping[str, Object]
) -> Alternative:
    # A server without claims does not need CEL.
    from decube.scheduler.devices.selectors import device_selector  # noqa: PLC0415

    name, preference, request = choice
    class_name, mode = request.get("deviceClassName", ""), request.get("allocationMode")
    if class_name not in classes:
        raise Unallocatable(f"request {name}: device class {class_name} does not exist")
    # Earlier releases stored claims without validating them.
    is_valid = mode == "All" or (mode == "ExactCount" and request.get("count", 0) > 0)
    if not is_valid or request.get("derivedAttributes"):
        raise Unallocatable(f"request {name}: unsupported request type")
    owners = (f"class {class_name}", classes[class_name]["spec"]), (f"request {name}", request)
    selectors = [
        (f"{origin}: selector #{index}", device_selector(item.get("cel", {}).get("expression", "")))
        for origin, owner in owners
        for index, item in enumerate(owner.get("selectors") or ())
    ]
    constraints = [
        Constraint(
            (claim, index),
            item.get("matchAttribute") or item.get("distinctAttribute", ""),
            is_distinct="matchAttribute" not in item,
        )
        for index, item in enumerate(spec["devices"].get("constraints") or ())
        if _is_among(name, item.get("requests"))
    ]
    return Alternative(
        claim, name, preference, request, classes[class_name], selectors, constraints
    )


def _is_among(name: str, names: Sequence[str] | None) -> bool:
    return not names or name in names or name.partition("/")[0] in names
