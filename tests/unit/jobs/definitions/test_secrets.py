"""Secrets of jobs are encrypted with keys of the keyring."""

from __future__ import annotations

import shutil
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.access.keyring import keyring_of
from tests.support.store.backends import embedded

from decube.jobs.compat.octavius.registrations import (
    OCTAVIUS_EXECUTORS,
    OctaviusExecutor,
    RegistrationSpec,
)
from decube.jobs.definitions.secrets import KeyMissing, SecretCipher, SecretService
from decube.jobs.definitions.service import DefinitionService
from decube.jobs.key_rotation import KeyRotation
from decube.jobs.runs.storage import FINISHED_RUNS, RUNS
from decube.jobs.runs.types import Run, RunSpec
from decube.jobs.schedules.types import SCHEDULES, Schedule, ScheduleSpec, StoredArguments
from decube.jobs.triggers.types import TRIGGERS, Trigger, TriggerSpec
from decube.jobs.types import EnvVars, JobSpec, SecretName
from decube.keyring.sources import SECRET_FILE
from decube.keyring.values import list_encrypted_values
from decube.kit.clock import SystemClock
from decube.kit.errors import Corrupt, Invalid
from decube.kit.ids import RandomIds
from decube.model.metadata import ObjectMeta
from decube.model.names import Name
from decube.objects.codec import UnreadableRows
from decube.objects.objects import Objects
from decube.store.types import Delete, KeyRange, RangeRequest, Txn

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from decube.jobs.types import Job
    from decube.model.metadata import Resource
    from decube.objects.kind import Kind
    from decube.store.protocol import Store

SPEC = JobSpec(command=("true",), env_vars=EnvVars((SecretName("KEY"), SecretName("OTHER"))))


@pytest.fixture
async def store() -> AsyncIterator[Store]:
    async with embedded() as opened:
        yield opened


@pytest.fixture
def file(tmp_path: Path) -> Path:
    return tmp_path / "jobs.key"


def secrets_on(store: Store, file: Path) -> SecretService:
    return SecretService(store, SecretCipher(keyring_of(store, file.parent)), UnreadableRows())


def write(file: Path, text: str) -> None:
    file.write_text(text)


def remove(file: Path) -> None:
    file.unlink()


def objects(store: Store, kind: Kind[Any]) -> Objects[Any]:
    return Objects(store, kind, UnreadableRows(), clock=SystemClock(), ids=RandomIds())


async def put(store: Store, kind: Kind[Any], item: Resource) -> None:
    await objects(store, kind).create(item)


async def published(store: Store) -> Job:
    return await DefinitionService(store, UnreadableRows()).create("hello", SPEC, {})


async def stored_in(store: Store) -> bytes:
    found = await store.range(RangeRequest(range=KeyRange.prefix(b"/decube/job-secrets/")))
    return b"".join(row.value for row in found.kvs)


async def test_values_are_encrypted_and_only_names_are_listed(store: Store, file: Path) -> None:
    secrets, job = secrets_on(store, file), await published(store)
    await secrets.set(job, "KEY", "horse")
    await secrets.set(job, "OTHER", "battery")
    assert await secrets.names("hello") == ("KEY", "OTHER")
    assert await secrets.of_job("hello") == {"KEY": "horse", "OTHER": "battery"}
    assert b"KEY" in await stored_in(store)
    assert b"horse" not in await stored_in(store)
    assert await secrets.remove("hello", "OTHER")
    assert not await secrets.remove("hello", "OTHER")
    assert await secrets.of_job("hello") == {"KEY": "horse"}
    with pytest.raises(Invalid, match=r"declares no secret 'WRONG'.*KEY, OTHER"):
        await secrets.set(job, "WRONG", "horse")


async def test_a_new_job_does_not_get_the_secrets_of_an_old_one(store: Store, file: Path) -> None:
    secrets, jobs = secrets_on(store, file), DefinitionService(store, UnreadableRows())
    await secrets.set(await published(store), "KEY", "horse")
    assert await jobs.delete("hello")
    assert await stored_in(store) == b""
    # As after a server that ended between the two deletions.
    await secrets.set(await published(store), "KEY", "horse")
    await store.txn(_without_the_job())
    await published(store)
    assert await secrets.of_job("hello") == {}


async def test_a_missing_key_is_named(store: Store, file: Path, tmp_path: Path) -> None:
    secrets = secrets_on(store, file)
    await secrets.set(await published(store), "KEY", "horse")
    sealed = await secrets.seal({"password": "battery"})
    assert secrets.open(sealed) == {"password": "battery"}

    other = secrets_on(store, tmp_path / "other" / "jobs.key")
    with pytest.raises(KeyMissing, match=r"KEY of job hello.*key [0-9a-f]{8}, "):
        await other.of_job("hello")
    with pytest.raises(KeyMissing, match="secret parameters of a run"):
        other.open(sealed)
    with pytest.raises(KeyMissing, match="needs the cluster secret"):
        await other.seal({"password": "battery"})
    # A copied file has an effect without a restart.
    shutil.copy(tmp_path / SECRET_FILE, tmp_path / "other")
    await other.refresh_keys()
    assert await other.of_job("hello") == {"KEY": "horse"}


async def test_keys_can_be_replaced(store: Store, file: Path) -> None:
    """Schedules and runs, also finished ones, have secret parameters that need the new key, too."""
    secrets = secrets_on(store, file)
    rotation = KeyRotation(store, secrets, UnreadableRows())
    await secrets.set(await published(store), "KEY", "horse")
    sealed = await secrets.seal({"password": "battery"})
    schedule = ScheduleSpec(job="hello", cron="@daily", arguments=StoredArguments({}, sealed))
    await put(store, SCHEDULES, Schedule(ObjectMeta(name=Name("s")), schedule))
    run = RunSpec(job="hello", secret_arguments=sealed)
    await put(store, RUNS, Run(ObjectMeta(name=Name("1" * 19)), run))
    await put(store, FINISHED_RUNS, Run(ObjectMeta(name=Name("2" * 19)), run))
    registered = RegistrationSpec(token=sealed)
    await put(store, OCTAVIUS_EXECUTORS, OctaviusExecutor(ObjectMeta(name=Name("e")), registered))
    trigger = Trigger(ObjectMeta(name=Name("t")), TriggerSpec(job="hello", secrets=sealed))
    await put(store, TRIGGERS, trigger)
    assert await rotation.run() == 0
    assert len(await list_encrypted_values(store)) == 6, "the keyring knows each of these places"

    new = "n" * 40
    write(file, new)
    assert await rotation.run() == 6
    assert await rotation.run() == 0
    remove(file)
    secrets = secrets_on(store, file)
    await secrets.refresh_keys()
    assert await KeyRotation(store, secrets, UnreadableRows()).run() == 0, "the new key stays first"
    assert await secrets.of_job("hello") == {"KEY": "horse"}
    for kind, name in ((RUNS, "1" * 19), (FINISHED_RUNS, "2" * 19)):
        kept = await objects(store, kind).get("", name)
        assert secrets.open(kept.spec.secret_arguments) == {"password": "battery"}
    kept = await objects(store, OCTAVIUS_EXECUTORS).get("", "e")
    assert secrets.open(kept.spec.token) == {"password": "battery"}
    kept = await objects(store, SCHEDULES).get("", "s")
    assert secrets.open(kept.spec.arguments.secret) == {"password": "battery"}
    write(file, "short")
    with pytest.raises(KeyMissing, match="at least 32 random characters"):
        await secrets.seal({"password": "battery"})


async def test_a_changed_text_is_rejected(store: Store, file: Path) -> None:
    secrets = secrets_on(store, file)
    sealed = await secrets.seal({"password": "battery"})
    with pytest.raises(Corrupt):
        secrets.open(sealed[:-8] + "AAAAAAA=")


def _without_the_job() -> Txn:
    return Txn(success=(Delete(KeyRange(b"/decube/jobs/hello")),))
