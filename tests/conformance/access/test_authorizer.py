"""Access control works on every store."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.support.access.policies import access_over, action, user

from decube.access.authorization.grants import Grants
from decube.access.authorization.types import Subject
from decube.access.users import ADMINISTRATORS
from decube.objects.codec import UnreadableRows

if TYPE_CHECKING:
    from tests.support.store.backends import Scene

ROOT, JANE = user("root", ADMINISTRATORS), user("jane")


async def test_roles_are_granted_and_revoked_and_stay_confirmed(scene: Scene) -> None:
    async with access_over(scene.store) as access:
        grants = Grants(scene.store, access.authorizer, UnreadableRows())
        await grants.grant(ROOT, "view", Subject("User", "jane"), "team")
        assert access.authorizer.allows(JANE, action("get pods", "team"))
        assert await grants.revoke("view", Subject("User", "jane"), "team") == 1
        assert not access.authorizer.allows(JANE, action("get pods", "team"))
        # The store has compacted the revision that the idle caches know.
        for number in range(3):
            await scene.put(f"{number}")
        await scene.store.compact((await scene.store.status()).revision)
        assert await access.authorizer._freshness._caches_catch_up()
