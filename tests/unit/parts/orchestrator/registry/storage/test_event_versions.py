"""Both versions of events show the same objects, which expire."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import pytest
from tests.support.stores import embedded

from decube.kit.clock import ManualClock
from decube.kit.ids import SequentialIds
from decube.parts.orchestrator.model.errors import StatusError
from decube.parts.orchestrator.model.kinds import kind_of
from decube.parts.orchestrator.registry.options import WriteOptions
from decube.parts.orchestrator.registry.service import Registry
from decube.parts.orchestrator.registry.storage.listing import ListQuery, read_page
from decube.parts.orchestrator.registry.storage.rows import read_row, response_json
from decube.parts.orchestrator.registry.storage.selection import parse_predicate
from decube.store.types import NO_LEASE

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.store.protocol import Store

EVENTS, NEWER = kind_of("v1", "Event"), kind_of("events.k8s.io/v1", "Event")
PLACE = ("default", "a.1")
SENT: dict[str, Any] = {
    "metadata": {"name": "a.1", "namespace": "default"},
    "regarding": {"kind": "Pod", "namespace": "default", "name": "a"},
    "reason": "Started",
    "action": "Start",
    "note": "it runs",
    "type": "Normal",
    "eventTime": "2026-01-01T00:00:00.000000Z",
    "reportingController": "example.com/agent",
    "reportingInstance": "one",
}


@pytest.fixture
async def store() -> AsyncIterator[Store]:
    async with embedded() as opened:
        yield opened


@pytest.fixture
async def resources(store: Store) -> Registry:
    made = Registry(store, ManualClock(), SequentialIds())
    spaces = kind_of("v1", "Namespace")
    await made.create(spaces, {"metadata": {"name": "default"}}, WriteOptions())
    return made


async def test_an_event_has_both_forms(store: Store, resources: Registry) -> None:
    """The newer API showed the fields of the old one, and `source` did not find newer events."""
    made = await resources.create(NEWER, SENT, WriteOptions(manager="agent"))
    assert made == await resources.get(NEWER, *PLACE)
    old = await resources.get(EVENTS, *PLACE)
    assert (old["involvedObject"]["name"], old["message"]) == ("a", "it runs")
    assert old["reportingComponent"] == "example.com/agent"
    row = await read_row(store, NEWER, *PLACE)
    assert b'"note":"it runs"' in response_json(NEWER, row.value, 1)
    for kind, fields in (
        (NEWER, "regarding.name=a"),
        (NEWER, "reportingController=example.com/agent"),
        (EVENTS, "source=example.com/agent"),
    ):
        query = ListQuery(selection=parse_predicate(kind, "", fields))
        assert len((await read_page(store, kind, query)).rows) == 1


async def test_a_series_is_counted_in_the_newer_version(resources: Registry) -> None:
    await resources.create(NEWER, SENT, WriteOptions(manager="agent"))
    series = {"count": 2, "lastObservedTime": "2026-01-01T00:01:00.000000Z"}

    def change(**fields: object) -> Any:  # noqa: ANN401
        return resources.update(
            NEWER, PLACE, lambda item: {**item, **fields}, WriteOptions(manager="agent")
        )

    await change(series=series)
    assert (await resources.get(EVENTS, *PLACE))["series"] == series
    with pytest.raises(StatusError, match="field is immutable"):
        await change(note="other")


async def test_the_newer_version_has_no_old_fields(resources: Registry) -> None:
    with pytest.raises(StatusError, match="count: Invalid value"):
        await resources.create(NEWER, {**SENT, "deprecatedCount": 1}, WriteOptions())


async def test_events_expire(store: Store, resources: Registry) -> None:
    await resources.create(NEWER, SENT, WriteOptions())
    row = await read_row(store, EVENTS, *PLACE)
    assert row.lease != NO_LEASE
    assert (await store.lease_status(row.lease)).granted_ttl_s == 3660
    assert (await read_row(store, kind_of("v1", "Namespace"), "", "default")).lease == NO_LEASE
