"""Shared secrets in the store, and the executors that jobs with secret files need."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.access.keyring import keyring_of
from tests.support.store.backends import embedded

from decube.access.users import OWNER
from decube.config.parsers import read_vault_pattern
from decube.jobs.definitions.catalog import JobCatalog
from decube.jobs.definitions.secret_sources.shared import SHARED_SECRETS, SharedSecretService
from decube.jobs.definitions.secrets import SecretCipher, SecretService
from decube.jobs.definitions.service import DefinitionService
from decube.jobs.key_rotation import KeyRotation
from decube.jobs.runs.service import RunService
from decube.jobs.runs.storage import RunStorage
from decube.jobs.runs.types import RunRequest
from decube.jobs.types import EnvVars, JobSpec, SecretName
from decube.keyring.values import list_encrypted_values
from decube.kit.clock import SystemClock
from decube.kit.errors import Corrupt, Denied
from decube.objects.codec import UnreadableRows
from decube.store.types import Put, RangeRequest, Txn

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from decube.store.protocol import Store


@pytest.fixture
async def store() -> AsyncIterator[Store]:
    async with embedded() as opened:
        yield opened


@pytest.fixture
def secrets(store: Store, tmp_path: Path) -> SecretService:
    return SecretService(store, SecretCipher(keyring_of(store, tmp_path)), UnreadableRows())


def spec_with(secret: SecretName) -> JobSpec:
    return JobSpec(command=("true",), env_vars=EnvVars((secret,)))


async def test_a_rotation_and_snapshots_know_the_value(
    store: Store, secrets: SecretService, tmp_path: Path
) -> None:
    shared = SharedSecretService(store, secrets.cipher, UnreadableRows())
    await shared.set("shop/db", "horse")
    (before,) = await list_encrypted_values(store)
    assert before.title == "shared secret shop/db"
    (tmp_path / "jobs.key").touch(0o600)
    (tmp_path / "jobs.key").write_text("ab" * 32)
    assert await KeyRotation(store, secrets, UnreadableRows()).run() == 1
    (after,) = await list_encrypted_values(store)
    assert after.key_id != before.key_id
    assert await shared.value("shop/db") == "horse"


async def test_a_value_cannot_be_copied_to_another_name(
    store: Store, secrets: SecretService
) -> None:
    shared = SharedSecretService(store, secrets.cipher, UnreadableRows())
    await shared.set("shop/db", "horse")
    (row,) = (await store.range(RangeRequest(range=SHARED_SECRETS.scope()))).kvs
    key, value = row.key.replace(b"shop", b"bank"), row.value.replace(b'"shop', b'"bank')
    await store.txn(Txn(success=(Put(key, value),)))
    with pytest.raises(Corrupt):
        await shared.value("bank/db")


async def test_a_job_with_a_secret_file_needs_an_executor_with_that_feature(
    store: Store, secrets: SecretService
) -> None:
    jobs = DefinitionService(store, unreadable := UnreadableRows())
    await jobs.create("dump", spec_with(SecretName("KEY", as_file=True)), {})
    runs = RunService(
        store, RunStorage(store, unreadable), JobCatalog(jobs, secrets), SystemClock()
    )
    run = await runs.queue(OWNER, RunRequest(job="dump"))
    assert run.spec.features == ("secret-files",)


async def test_nothing_publishes_a_reference_without_a_user(store: Store) -> None:
    jobs = DefinitionService(store, UnreadableRows())
    with pytest.raises(Denied):
        await jobs.create("dump", spec_with(SecretName("KEY", shared="db")), {})


@pytest.mark.parametrize("pattern", ["secret/teams", "secret/{namespace}-prod", "../{namespace}"])
def test_a_vault_path_of_namespaces_must_keep_them_apart(pattern: str) -> None:
    with pytest.raises(ValueError, match=r"segment|not a path"):
        read_vault_pattern(pattern)
