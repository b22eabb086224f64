"""A list followed by its watch always gives the current state."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import msgspec
from hypothesis import Phase, given, settings
from hypothesis import strategies as st
from tests.support.effort import tries
from tests.support.store.backends import embedded
from tests.support.waiting import WAIT_S_MAX

from decube.api.pods.service import PODS
from decube.api.pods.types import Pod
from decube.kit.clock import ManualClock
from decube.kit.errors import AlreadyExists, NotFound
from decube.kit.ids import SequentialIds
from decube.model.metadata import ObjectMeta
from decube.model.names import Name, Namespace
from decube.model.selector import parse_selector
from decube.objects.codec import UnreadableRows
from decube.objects.objects import Objects
from decube.objects.pagination import ListQuery
from decube.objects.watch import ObjectEventType, WatchQuery

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.model.metadata import ResourceVersion
    from decube.model.selector import Selector
    from decube.objects.watch import ObjectEventBatch

DEFAULT = Namespace("default")
EXAMPLES = tries(quick=25, slow=1_200)

NAMES = st.sampled_from(["a", "b", "c"])
LABELS = st.fixed_dictionaries({}, optional={"tier": st.sampled_from(["web", "db"])})
STEPS = st.lists(
    st.tuples(st.sampled_from(["create", "update", "delete"]), NAMES, LABELS), max_size=12
)
SELECTORS = st.sampled_from(["", "tier=web", "!tier", "tier notin (db)"]).map(parse_selector)


# No shrinking: after a time-out, every attempt would time out too.
@settings(
    max_examples=EXAMPLES,
    deadline=None,
    phases=(Phase.explicit, Phase.reuse, Phase.generate),
)
@given(before=STEPS, after=STEPS, selector=SELECTORS, resumed=st.booleans())
def test_a_watch_turns_one_list_into_the_next(
    before: list[tuple[str, str, dict[str, str]]],
    after: list[tuple[str, str, dict[str, str]]],
    selector: Selector,
    resumed: bool,  # noqa: FBT001 - a generated input
) -> None:
    async def follow() -> None:
        async with embedded() as store:
            rows = UnreadableRows()
            pods = Objects(store, PODS, rows, clock=ManualClock(), ids=SequentialIds())
            for step in before:
                await act(pods, *step)
            first = await pods.list(ListQuery(namespace=DEFAULT, selector=selector))
            known = {item.metadata.name: item for item in first.items} if resumed else {}
            seen = first.resource_version if resumed else None
            query = WatchQuery(namespace=DEFAULT, selector=selector, resource_version=seen)
            async with pods.watch(query) as changes:
                for step in after:
                    await act(pods, *step)
                last = await pods.list(ListQuery(namespace=DEFAULT, selector=selector))
                # A store without changes need not report progress.
                if seen is None or last.resource_version > seen:
                    async with asyncio.timeout(WAIT_S_MAX):
                        await apply(changes, known, last.resource_version)
            assert known == {item.metadata.name: item for item in last.items}

    asyncio.run(follow())


async def act(pods: Objects[Pod], verb: str, name: str, labels: dict[str, str]) -> None:
    def relabelled(current: Pod) -> Pod:
        metadata = msgspec.structs.replace(current.metadata, labels=labels)
        return msgspec.structs.replace(current, metadata=metadata)

    try:
        if verb == "create":
            metadata = ObjectMeta(name=Name(name), namespace=DEFAULT, labels=labels)
            await pods.create(Pod(metadata))
        elif verb == "update":
            await pods.update(DEFAULT, name, relabelled)
        else:
            await pods.delete(DEFAULT, name)
    except AlreadyExists, NotFound:
        pass


async def apply(
    changes: AsyncIterator[ObjectEventBatch[Pod]], known: dict[Name, Pod], until: ResourceVersion
) -> None:
    """Apply changes up to a version; each must fit the known state."""
    async for batch in changes:
        for change in batch.changes:
            name = change.item.metadata.name
            assert (name in known) == (change.type is not ObjectEventType.ADDED)
            if change.type is ObjectEventType.DELETED:
                del known[name]
            else:
                known[name] = change.item
        if batch.resource_version is not None and batch.resource_version >= until:
            return
