"""Finds the snapshots of `--from LOCATION`, `LOCATION/ID` and `LOCATION/NAME`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.kit.errors import DecubeError, Invalid, NotFound
from decube.parts.snapshots import offline

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.parts.snapshots.locations import SnapshotIndex
    from decube.parts.snapshots.manifest import Manifest


async def find_snapshots(
    place: str, wanted: Callable[[Manifest], bool] | None = None
) -> tuple[SnapshotIndex, list[Manifest]]:
    """Return the snapshots of a place; see `offline.find_snapshots`.

    If the place is not a location with snapshots, its last part can be the name of one snapshot.
    Raises `Invalid` if several have the name.
    """
    try:
        return await offline.find_snapshots(place, wanted)
    except (Invalid, NotFound) as error:
        location, _, name = place.rstrip("/").rpartition("/")
        if not location or not name:
            raise
        try:
            index, named = await offline.find_snapshots(location, lambda one: one.name == name)
        except DecubeError:
            raise error from None
    if len(named) > 1:
        ids = ", ".join(manifest.id for manifest in named[:5])
        raise Invalid(
            f'{len(named)} snapshots in {location} have the name "{name}"',
            field="from",
            hint=f"use an id, as in --from {location}/ID: {ids}",
        )
    return index, named
