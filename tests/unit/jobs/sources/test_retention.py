"""Which archives of scripts are deleted, and when a staged commit is not written."""

from __future__ import annotations

import pytest
from tests.support.jobs.queued_runs import queue
from tests.support.store.backends import embedded

from decube.jobs.definitions.service import DefinitionService
from decube.jobs.scripts import SCRIPTS_PREFIX, scripts_key
from decube.jobs.sources.retention import ScriptRetention
from decube.jobs.types import JobSpec, Origin, Step, StepJob, StoredFile
from decube.kit.errors import Conflict
from decube.objects.codec import UnreadableRows
from decube.objects.staging import StagedWrites
from decube.store.pages import read_all
from decube.store.types import KeyRange, Put, Txn

SPEC = JobSpec(command=("true",))


def origin_of(letter: str) -> Origin:
    return Origin("ops", "commit", scripts=StoredFile("scripts", letter * 64, 1))


async def test_an_archive_stays_while_a_job_a_run_or_a_later_step_needs_it() -> None:
    async with embedded() as store:
        await store.txn(Txn(success=tuple(Put(scripts_key("a", c * 64), b"-") for c in "abcde")))
        jobs, retention = DefinitionService(store, UnreadableRows()), ScriptRetention(store)
        await jobs.create("a", SPEC, {})
        await jobs.set_origin("a", origin_of("a"))
        named = {"a": StepJob(SPEC, origin=origin_of("b"))}
        await queue(store, steps=(Step("one", job="a"),), step_jobs=named, is_workflow=True)
        await retention.sweep()
        await queue(store, origin=origin_of("c"))  # its request had read the job before the sweep
        await retention.sweep()
        kept = [row.key[-1:] async for row in read_all(store, KeyRange.prefix(SCRIPTS_PREFIX))]
        assert kept == [b"a", b"b", b"c"]


async def test_a_commit_writes_nothing_if_a_user_takes_one_of_its_names_meanwhile() -> None:
    async with embedded() as store:
        jobs, stage = DefinitionService(store, UnreadableRows()), StagedWrites(store)
        for name in ("a", "b"):
            await jobs.for_source("ops", stage).create(name, SPEC, {})
        own = await jobs.create("b", SPEC, {})
        with pytest.raises(Conflict):
            await stage.commit()
        assert list((await jobs.list()).items) == [own]
