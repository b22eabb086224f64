"""Only the PEM secrets of a release without a keyring get their line break back."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
from tests.support.access.keyring import keyring_of
from tests.support.store.backends import embedded

from decube.jobs.definitions.secrets import SecretCipher, SecretService
from decube.jobs.key_rotation import KeyRotation
from decube.jobs.types import EnvVars, Job, JobSpec, SecretName
from decube.kit.crypto.encryption import Encryption
from decube.model.metadata import ObjectMeta
from decube.model.names import Name
from decube.objects.codec import UnreadableRows
from decube.store.types import Put, Txn

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path

    from decube.store.protocol import Store

FILE_KEY = "k" * 40
PEM = "-----BEGIN OPENSSH PRIVATE KEY-----\nabc\n-----END OPENSSH PRIVATE KEY-----"


@pytest.fixture
async def store() -> AsyncIterator[Store]:
    async with embedded() as opened:
        yield opened


async def store_as_released(store: Store, job: str, value: str) -> None:
    """Write a row as a9347073 and 039e062e do."""
    owner = f"KEY of job {job}".encode()
    text = Encryption((FILE_KEY,), "decube.jobs").encrypt(value.encode(), "secret of a job", owner)
    row = {"metadata": {"name": job, "uid": job}, "spec": {"values": {"KEY": text}}}
    await store.txn(
        Txn(success=(Put(f"/decube/job-secrets/{job}".encode(), json.dumps(row).encode()),))
    )


async def start(store: Store, directory: Path) -> SecretService:
    keyring = keyring_of(store, directory)
    await keyring.apply()
    return SecretService(store, SecretCipher(keyring), UnreadableRows())


@pytest.fixture(autouse=True)
def _key_file(tmp_path: Path) -> None:
    (tmp_path / "jobs.key").write_text(FILE_KEY)


@pytest.mark.parametrize(
    ("value", "added"),
    [(PEM, "\n"), (PEM.replace("\n", "\r\n"), "\r\n"), (PEM + "\n", ""), ("a\nb", "")],
)
async def test_an_older_value_is_repaired_once(
    store: Store, tmp_path: Path, value: str, added: str
) -> None:
    await store_as_released(store, "old", value)
    secrets = await start(store, tmp_path)
    await store_as_released(store, "newer", value)
    for _ in range(2):
        assert await secrets.of_job("old") == {"KEY": value + added}
        assert await secrets.of_job("newer") == {"KEY": value}


@pytest.mark.parametrize("action", ["set", "rotate", "sweep"])
async def test_the_repair_is_stored_before_its_evidence_is_lost(
    store: Store, tmp_path: Path, action: str
) -> None:
    await store_as_released(store, "old", PEM)
    secrets = await start(store, tmp_path)
    if action == "set":
        spec = JobSpec(command=("true",), env_vars=EnvVars((SecretName("OTHER"),)))
        await secrets.set(Job(ObjectMeta(name=Name("old")), spec), "OTHER", PEM)
    elif action == "rotate":
        await KeyRotation(store, secrets, UnreadableRows()).run()
    else:
        await secrets.restore_line_breaks()
    (tmp_path / "jobs.key").unlink()
    values = await (await start(store, tmp_path)).of_job("old")
    assert values == {"KEY": PEM + "\n"} | ({"OTHER": PEM} if action == "set" else {})
