"""Qualified names, and what keeps the objects of namespaces apart in the store."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import msgspec
import pytest
from tests.support.jobs.queued_runs import queue
from tests.support.store.backends import embedded

from decube.jobs.definitions.service import JOBS, DefinitionService
from decube.jobs.namespaces import qualify
from decube.jobs.runs.history import RunHistory, RunQuery
from decube.jobs.runs.service import concurrency_limits
from decube.jobs.runs.storage import RUNS
from decube.jobs.runs.types import RunRequest
from decube.jobs.types import Job, JobSpec
from decube.kit.errors import Invalid
from decube.model.metadata import ObjectMeta
from decube.model.names import Name
from decube.objects.codec import Codec, UnreadableRows
from decube.store.types import KeyValue, RangeRequest

if TYPE_CHECKING:
    from decube.objects.kind import Kind


@pytest.mark.parametrize(
    ("namespace", "name"), [("", "shop/a"), ("bank", "shop/a"), ("*", "a"), ("shop/x", "a")]
)
def test_a_name_never_leaves_its_namespace(namespace: str, name: str) -> None:
    with pytest.raises(Invalid):
        qualify(namespace, name)


@pytest.mark.parametrize("kind", [JOBS, RUNS], ids=["jobs", "runs"])
async def test_an_object_has_the_namespace_of_its_job(kind: Kind[Any]) -> None:
    async with embedded() as store:
        for name in ("deploy", "shop/deploy"):
            jobs = DefinitionService(store, UnreadableRows())
            await jobs.create(name, JobSpec(command=("true",)), {})
            await queue(store, job=name)
        rows = (await store.range(RangeRequest(range=kind.scope()))).kvs
    codec = Codec(kind, UnreadableRows())
    assert [codec.decode(row).metadata.namespace for row in rows] == ["", "shop"]
    # 0.7.0 stored this mark in global objects that servers of 0.1 would misread.
    stored = msgspec.json.decode(rows[0].value)
    stored["metadata"]["namespace"] = "(needs DeCube 0.3: upgrade this server)"
    marked = KeyValue(rows[0].key, msgspec.json.encode(stored), 1, 1, 1, 0)
    assert codec.decode(marked).metadata.namespace == ""


async def test_the_pages_of_a_namespace_have_no_id_of_another(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("decube.jobs.runs.history._SCANNED_RUNS_MAX", 3)
    async with embedded() as store:
        own = await queue(store, 2, job="shop/a")
        await queue(store, 5, job="bank/a")
        page = await RunHistory(store, UnreadableRows()).list(RunQuery(namespace="shop"))
    assert ([run.metadata.name for run in page.runs], page.before) == (own[::-1], "")


def test_teams_share_no_concurrency_limit() -> None:
    spec = JobSpec(max_running=1, max_running_by_label={"database": 1})
    limits = [
        limit
        for name in ("dump", "shop/dump", "bank/dump")
        for limit in concurrency_limits(
            Job(ObjectMeta(name=Name(name), labels={"database": "orders"}), spec),
            RunRequest(job=name),
        )
    ]
    assert len(set(limits)) == len(limits) == 6
