"""The findings of doctor that only alerts evaluate on a server."""

from __future__ import annotations

import json

from tests.support.store.backends import embedded

from decube.daemon.problems.machine import VersionComparison, find_low_memory
from decube.kit.clock import ManualClock
from decube.kit.version import product_version
from decube.store.types import Put, Txn


def test_low_memory_is_a_warning_and_then_an_error() -> None:
    found = [[seen.severity for seen in find_low_memory("a", mib << 20)] for mib in (256, 255, 99)]
    assert found == [[], ["warning"], ["error"]]


async def test_versions_may_differ_for_a_day_unless_they_cannot_work_together() -> None:
    async def report(version: str) -> None:
        row = json.dumps({"spec": {"version": version}}).encode()
        await store.txn(Txn(success=(Put(b"/decube/executors/a", row),)))

    clock = ManualClock()
    async with embedded() as store:
        versions = VersionComparison(store, clock)
        await report("0.7.0")
        assert await versions.find() == []
        await clock.advance(24 * 3600)
        (warning,) = await versions.find()
        assert (warning.severity, warning.message[-17:]) == ("warning", "executor a: 0.7.0")
        successor = VersionComparison(store, clock)
        assert not await successor.is_over(warning)
        await report("99.0.0")
        assert [problem.severity for problem in await successor.find()] == ["error"]
        await report(product_version())
        assert await successor.find() == []
        assert await successor.is_over(warning)
