"""Revocations are recorded outside the store."""

lazy from pathlib import Path

import pytest
from tests.support.store.backends import embedded

from decube.access.authentication.bearer_tokens.types import ID_LENGTH
from decube.access.control import AccessControl
from decube.access.retired_machines import raise_generation, read_generation
from decube.access.revocations import RevocationList
from decube.api.access_control.tokens import Tokens
from decube.config.sections.access import AccessSettings
from decube.objects.codec import UnreadableRows


@pytest.mark.parametrize("has_authenticator", [False, True])
async def test_a_revocation_is_recorded(tmp_path: Path, *, has_authenticator: bool) -> None:
    async with embedded() as store:
        control = AccessControl(store, store, UnreadableRows(), AccessSettings(), pytest.fail)
        if has_authenticator:
            control.keep()
        control.revocations = RevocationList(tmp_path)
        await Tokens(store, UnreadableRows(), control).revoke("a" * ID_LENGTH)
    assert (tmp_path / "revoked-tokens").read_text().split() == ["a" * ID_LENGTH]


async def test_a_retirement_is_repeated_after_a_restore_of_etcd(tmp_path: Path) -> None:
    for name, generation in (("lost", 5), ("later", 5)):
        await RevocationList(tmp_path).add_machine(name, generation)
    async with embedded() as restored:
        await raise_generation(restored, "later", 7)
        await RevocationList(tmp_path).enforce(restored)
        assert [await read_generation(restored, name) for name in ("lost", "later")] == [5, 7]
