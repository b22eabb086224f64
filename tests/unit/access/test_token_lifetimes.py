"""Tokens of users used to last forever unless their creator thought of it."""

from __future__ import annotations

import pytest
from tests.support.store.backends import embedded

from decube.access.control import AccessControl
from decube.access.retired_machines import read_generation, row_name_of_user
from decube.access.users import OWNER
from decube.api.access_control.tokens import Tokens
from decube.api.access_control.types import TokenDraft
from decube.config.load import load
from decube.kit.clock import SystemClock
from decube.objects.codec import UnreadableRows

DAY_S = 24 * 3600


@pytest.mark.parametrize(
    ("token_ttl", "draft", "days"),
    [
        ("", TokenDraft(name="ada"), 90),
        ("", TokenDraft(name="ada", expires_in_seconds=DAY_S), 1),
        ("", TokenDraft(name="ada", expires_in_seconds=0), None),
        ("", TokenDraft(name="build", kind="executor"), None),
        ("", TokenDraft(name="web", kind="service"), None),
        ("7d", TokenDraft(name="ada"), 7),
        ("0", TokenDraft(name="ada"), None),
    ],
)
async def test_only_tokens_of_users_expire_by_default(
    token_ttl: str, draft: TokenDraft, days: int | None
) -> None:
    settings = load(environment={"DECUBE_ACCESS_TOKEN_TTL": token_ttl}).settings.access
    async with embedded() as store:
        control = AccessControl(store, store, UnreadableRows(), settings, pytest.fail)
        created = await Tokens(store, UnreadableRows(), control).create(OWNER, draft)
    end_s = created.token.user.expires_at_s
    assert (round((end_s - SystemClock().unix_s()) / DAY_S) if end_s else None) == days


async def test_the_certificates_of_the_cluster_itself_are_never_revoked() -> None:
    async with embedded() as store:
        control = AccessControl(store, store, UnreadableRows(), load().settings.access, pytest.fail)
        tokens = Tokens(store, UnreadableRows(), control)
        for user in ("bob", "decube-admin", "system:node:a"):
            is_revoked = await tokens.revoke_certificates(user)
            is_stored = bool(await read_generation(store, row_name_of_user(user)))
            assert is_revoked == is_stored == (user == "bob")
