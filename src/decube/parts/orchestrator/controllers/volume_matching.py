"""Which volume a claim gets: one that is reserved for it, or the smallest that suits."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.model.label_selector import read_selector
from decube.parts.orchestrator.model.quantities import parse_quantity
from decube.parts.orchestrator.model.volumes import storage_class_of

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.parts.orchestrator.model.metadata import Object


def is_reserved_for(volume: Object, claim: Object) -> bool:
    """Return whether a volume refers to a claim, perhaps without its id yet."""
    reference = volume["spec"].get("claimRef")
    metadata = claim["metadata"]
    return (
        reference is not None
        and (reference.get("namespace"), reference.get("name"))
        == (metadata["namespace"], metadata["name"])
        and reference.get("uid", "") in ("", metadata["uid"])
    )


def mismatch(volume: Object, claim: Object) -> str:
    """Return why a volume does not suit a claim, "" if it does."""
    wanted, offered = claim["spec"], volume["spec"]
    needed = parse_quantity(wanted["resources"]["requests"]["storage"]).nano
    attributes = "volumeAttributesClassName"
    modes = set(wanted["accessModes"])
    problems = {
        f'the volume is marked for deletion "{volume["metadata"]["name"]}"': (
            "deletionTimestamp" in volume["metadata"]
        ),
        "requested PV is too small": size_of(volume) < needed,
        "storageClassName does not match": storage_class_of(volume) != storage_class_of(claim),
        f"{attributes} does not match": offered.get(attributes) != wanted.get(attributes),
        "incompatible volumeMode": offered["volumeMode"] != wanted["volumeMode"],
        "incompatible accessMode": not modes <= set(offered["accessModes"]),
    }
    return next((text for text, is_true in problems.items() if is_true), "")


def find_volume(claim: Object, volumes: Iterable[Object], *, is_delayed: bool) -> Object | None:
    """Return the volume for a claim. One that waits for a node only gets a reserved one."""
    selector = read_selector(claim["spec"].get("selector") or {})
    free = []
    for volume in volumes:
        if is_reserved_for(volume, claim):
            if not mismatch(volume, claim):
                return volume
        elif (
            not is_delayed
            and "claimRef" not in volume["spec"]
            and volume.get("status", {}).get("phase") == "Available"
            and selector.matches(volume["metadata"].get("labels", {}))
            and not mismatch(volume, claim)
        ):
            free.append(volume)
    return min(free, key=_preference, default=None)


def size_of(volume: Object) -> int:
    """Return the size of a volume in billionths of a byte."""
    return parse_quantity(volume["spec"]["capacity"].get("storage", "0")).nano


def _preference(volume: Object) -> tuple[int, int, str]:
    """Prefer volumes that can do no more than needed, then small ones."""
    return len(volume["spec"]["accessModes"]), size_of(volume), volume["metadata"]["name"]
