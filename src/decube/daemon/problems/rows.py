"""The rows of the store that cannot be read. Parts leave them out, so they must not go unnoticed.

Kubernetes objects have their own reports.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from decube.model.problems import Problem
from decube.store.pages import read_ranges
from decube.store.table import RowDamaged, damaged_rows_seen
from decube.store.timeline import TIMELINE
from decube.store.types import KeyRange, RangeRequest

if TYPE_CHECKING:
    from decube.objects.codec import UnreadableRows
    from decube.store.protocol import Store


async def find_row_problems(store: Store, unreadable: UnreadableRows) -> list[Problem]:
    """Return a problem while a row that this server could not read is unchanged."""
    with suppress(RowDamaged):  # An embedded store reads it rarely, and reading notes damage.
        await TIMELINE.read(store)
    reported = unreadable.versions() | damaged_rows_seen()
    keys = {key for key, _ in reported}
    reads = [RangeRequest(range=KeyRange(key), keys_only=True) for key in keys]
    rows = [row for result in await read_ranges(store, reads) for row in result.kvs]
    stored = {(row.key, row.mod_revision) for row in rows}
    # Not the keys: whoever sees this problem may not be allowed to list the objects.
    resources = {resource for version, resource in reported.items() if version in stored}
    if not resources:
        return []
    problem = Problem(
        kind="Store",
        resource="keys",
        name="rows",
        severity="error",
        reason="Unreadable",
        message=f"this server cannot read some rows of {', '.join(sorted(resources))}",
        next_step="its log names them; upgrade it if a later release wrote them, or else stop it "
        "and run `decube store repair`",
    )
    return [problem]
