"""The credential of a source when the encryption key changes."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.support.access.keyring import keyring_of
from tests.support.store.backends import embedded

from decube.jobs.definitions.secrets import SecretCipher, SecretService
from decube.jobs.key_rotation import KeyRotation
from decube.jobs.sources.types import SOURCES, Source, SourceSpec
from decube.keyring.values import list_encrypted_values
from decube.kit.clock import SystemClock
from decube.kit.ids import RandomIds
from decube.model.metadata import ObjectMeta
from decube.model.names import Name
from decube.objects.codec import UnreadableRows
from decube.objects.objects import Objects

if TYPE_CHECKING:
    from pathlib import Path


async def test_a_rotation_and_snapshots_know_the_credential(tmp_path: Path) -> None:
    async with embedded() as store:
        unreadable, values = UnreadableRows(), {"credential": "horse"}
        secrets = SecretService(store, SecretCipher(keyring_of(store, tmp_path)), unreadable)
        sources = Objects(store, SOURCES, unreadable, clock=SystemClock(), ids=RandomIds())
        spec = SourceSpec(url="https://example.com/a", credential=await secrets.seal(values))
        await sources.create(Source(ObjectMeta(name=Name("shop/ops")), spec))
        (before,) = await list_encrypted_values(store)
        (tmp_path / "jobs.key").touch(0o600)
        (tmp_path / "jobs.key").write_text("ab" * 32)
        assert await KeyRotation(store, secrets, unreadable).run() == 1
        (after,) = await list_encrypted_values(store)
        assert after.key_id != before.key_id
        assert secrets.open((await sources.get("", "shop/ops")).spec.credential) == values
