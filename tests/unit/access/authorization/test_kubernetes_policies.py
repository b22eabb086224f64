"""Kubernetes' default roles take effect, and give nothing to users who had nothing."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import pytest
from msgspec.structs import replace
from tests.support.access.policies import Access, access_over, action, bind, meta, rule, user
from tests.support.store.backends import embedded

from decube.access.authorization.kinds import CLUSTER_ROLES
from decube.access.authorization.kubernetes_policies import reconcile_kubernetes_policies
from decube.access.authorization.types import ClusterRole
from decube.access.users import ANONYMOUS
from decube.store.types import Put, Txn

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

PROXY = user("system:kube-proxy")


@pytest.fixture
async def access() -> AsyncIterator[Access]:
    async with embedded() as store, access_over(store) as opened:
        yield opened


async def reconcile(access: Access) -> int:
    """Reconcile as two servers at once, and return the number of transactions that wrote."""
    before = (await access.store.status()).revision
    await asyncio.gather(*(reconcile_kubernetes_policies(access.store) for _ in range(2)))
    after = (await access.store.status()).revision
    await access.settle(after)
    return after - before


async def test_a_binding_to_a_default_role_grants_its_rules(access: Access) -> None:
    """The roles did not exist, so a second scheduler could do nothing."""
    await access.create(bind("system:kube-scheduler", "second"))
    assert await reconcile(access) == 4
    assert access.authorizer.allows(user("second"), action("create pods/binding", "a"))
    assert await reconcile(access) == 0


async def test_no_ordinary_identity_gains_a_permission(access: Access) -> None:
    accounts = ("system:serviceaccounts", "system:serviceaccounts:kube-system")
    users = (
        ANONYMOUS,
        user("ada"),
        user("system:node:a", "system:nodes"),
        user("system:bootstrap:a", "system:bootstrappers"),
        user("system:executor:a", "system:executors"),
        user("system:serviceaccount:kube-system:default", *accounts),
        user("system:serviceaccount:kube-system:clusterrole-aggregation-controller", *accounts),
    )
    before = [access.authorizer.rules_of(who, "kube-system") for who in users]
    await reconcile(access)
    assert [access.authorizer.rules_of(who, "kube-system") for who in users] == before
    for text in ("list keys.decube", "list secrets", "create serviceaccounts/token"):
        granted = access.authorizer.who_can(action(text, "kube-system"))
        assert {grant.subject.name for grant in granted} == {"system:masters"}


async def test_stored_objects_are_completed_and_an_unreadable_one_fails_alone(
    access: Access,
) -> None:
    name = "system:node-proxier"
    await access.create(
        ClusterRole(meta(name), rules=(rule("get", "pods"),)),
        replace(bind("cluster-admin", "eve"), metadata=meta(name)),
    )
    damaged = access.objects(CLUSTER_ROLES).key("", "system:heapster")
    await access.store.txn(Txn(success=(Put(damaged, b"damaged"),)))
    await reconcile(access)
    allowed = [
        access.authorizer.allows(PROXY, action(text))
        for text in ("get pods", "list services", "get secrets")
    ]
    assert allowed == [True, True, False]
