"""Roles are granted to single users, and revoked."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.access.policies import Access, access_over, action, bind, user
from tests.support.store.backends import embedded

from decube.access.authorization.grants import Grants
from decube.access.authorization.kubernetes_policies import reconcile_kubernetes_policies
from decube.access.authorization.types import Subject
from decube.access.users import ADMINISTRATORS
from decube.kit.errors import Conflict, Denied, Invalid, NotFound
from decube.objects.codec import UnreadableRows

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

ROOT = user("root", ADMINISTRATORS)
JANE, DAVE = Subject("User", "jane"), Subject("User", "dave")
CREATE = action("create pods", "team")


@pytest.fixture
async def access() -> AsyncIterator[Access]:
    async with embedded() as store, access_over(store) as opened:
        yield opened


def grants_of(access: Access) -> Grants:
    return Grants(access.store, access.authorizer, UnreadableRows())


async def test_a_grant_has_an_effect_when_it_returns(access: Access) -> None:
    grants, allows = grants_of(access), access.authorizer.allows
    await grants.grant(ROOT, "edit", JANE, "team")
    await grants.grant(ROOT, "edit", DAVE, "team")
    await grants.grant(ROOT, "edit", JANE, "team")
    assert allows(user("jane"), CREATE)
    assert allows(user("dave"), CREATE)
    assert not allows(user("jane"), action("create pods", "other"))
    await grants.grant(ROOT, "view", JANE)
    assert allows(user("jane"), action("list pods"))
    found = [each.subject.name for each in access.authorizer.who_can(CREATE) if each.namespace]
    assert found == ["jane", "dave"]


async def test_revoking_removes_a_subject_from_all_bindings_of_the_role(access: Access) -> None:
    grants = grants_of(access)
    await access.create(bind("edit", "jane", "dave", namespace="team"))
    await grants.grant(ROOT, "edit", JANE, "team")
    assert await grants.revoke("edit", JANE, "team") == 2
    assert not access.authorizer.allows(user("jane"), CREATE)
    assert access.authorizer.allows(user("dave"), CREATE)
    assert await grants.revoke("edit", JANE, "team") == 0
    assert await grants.revoke("edit", DAVE) == 0


async def test_nobody_grants_more_than_it_has(access: Access) -> None:
    grants = grants_of(access)
    await access.create(bind("edit", "jane", namespace="team"))
    await grants.grant(user("jane"), "view", DAVE, "team")
    for role, namespace in (("admin", "team"), ("view", "other"), ("view", "")):
        with pytest.raises(Denied):
            await grants.grant(user("jane"), role, DAVE, namespace)


async def test_a_wrong_grant_is_rejected(access: Access) -> None:
    grants = grants_of(access)
    with pytest.raises(Invalid, match=r"subjects\[0\].name is empty"):
        await grants.grant(ROOT, "edit", Subject("User", ""), "team")
    with pytest.raises(Invalid, match="namespace"):
        await grants.grant(ROOT, "edit", JANE, "Team")
    with pytest.raises(NotFound, match="cluster role edti not found"):
        await grants.grant(ROOT, "edti", JANE, "team")


async def test_a_built_in_subject_is_not_revoked_in_vain(access: Access) -> None:
    """The command succeeded, and the server added the subject again."""
    with pytest.raises(Conflict, match="would get system:authenticated back"):
        await grants_of(access).revoke(
            "system:basic-user", Subject("Group", "system:authenticated")
        )


async def test_a_grant_rejects_an_account_in_an_impossible_namespace(access: Access) -> None:
    with pytest.raises(Invalid, match="namespace"):
        await grants_of(access).grant(ROOT, "view", Subject("ServiceAccount", "a", namespace="A B"))


async def test_a_subject_of_kubernetes_own_bindings_is_not_revoked_in_vain(access: Access) -> None:
    """The next leader added it again."""
    await reconcile_kubernetes_policies(access.store)
    grants, name = grants_of(access), "system:kube-scheduler"
    await grants.grant(ROOT, "view", Subject("User", "ada"))  # It waits for the cache.
    with pytest.raises(Conflict, match=f"would get {name} back"):
        await grants.revoke(name, Subject("User", name))
