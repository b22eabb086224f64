"""The table of snapshots."""

from typing import Final

from decube.cli.nouns import Noun, Object
from decube.cli.table import Columns
from decube.client.routes import SNAPSHOTS

_KIB: Final = 1024
_UNITS: Final = ("B", "KiB", "MiB", "GiB", "TiB")


def size_text(size_bytes: int) -> str:
    """Return a size for people: `1.5 MiB`."""
    size = float(size_bytes)
    for unit in _UNITS:
        if size < _KIB or unit == _UNITS[-1]:
            return f"{size:.0f} {unit}" if unit == "B" else f"{size:.1f} {unit}"
        size /= _KIB
    raise AssertionError


def _row(snapshot: Object) -> tuple[str, ...]:
    return (
        snapshot["id"],
        snapshot["name"],
        snapshot["status"],
        snapshot["kind"],
        snapshot["created_at"],
        snapshot["etcd_revision"] or "-",
        size_text(snapshot["size_bytes"]) if snapshot["size_bytes"] else "-",
        size_text(snapshot["stored_bytes"]) if snapshot["stored_bytes"] else "-",
    )


SNAPSHOT: Final = Noun(
    name="snapshot",
    route=SNAPSHOTS,
    identity="id",
    form="snap-...",
    columns=Columns(
        ("ID", "NAME", "STATUS", "KIND", "CREATED", "REVISION", "SIZE", "STORED"), required=2
    ),
    row=_row,
    id_pattern=r"snap-[0-9]{8}T[0-9]{9}Z-[0-9a-f]{8}",
)
