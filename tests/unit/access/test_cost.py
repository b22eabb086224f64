"""Requests about roles cost no more with many other roles and bindings."""

from __future__ import annotations

import pytest
from tests.support.access.policies import access_over, action, bind, meta, rule, user
from tests.support.cost import calls_on_loop
from tests.support.store.backends import embedded

from decube.access.authorization.types import ClusterRole, Subject
from decube.access.control import AccessControl
from decube.api.access_control.policies import Policies
from decube.api.access_control.reviews import AccessReviews
from decube.config.sections.access import AccessSettings
from decube.kit.errors import Unavailable
from decube.objects.codec import UnreadableRows


async def test_requests_share_current_roles_while_access_control_is_off() -> None:
    """Each request read all roles and bindings again."""
    async with embedded() as store, access_over(store) as other_server:
        control = AccessControl(store, store, UnreadableRows(), AccessSettings(), pytest.fail)
        reviews = AccessReviews(store, control)

        async def may_read() -> bool:
            return (await reviews.can(user("ada"), action("get pods"))).allowed

        first = await calls_on_loop(may_read)
        assert await calls_on_loop(may_read) < first / 3
        await other_server.create(bind("view", "ada"))
        assert await may_read()
        await control.close()


async def test_shared_roles_are_not_used_while_they_are_stale(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A revocation by an administrator found no binding, and left the permission in place."""
    monkeypatch.setattr("decube.access.freshness._CATCH_UP_S_MAX", 0)
    monkeypatch.setattr("decube.access.freshness._LATE_S_MAX", 0)
    async with embedded() as store, access_over(store) as other_server:
        control = AccessControl(store, store, UnreadableRows(), AccessSettings(), pytest.fail)
        try:
            bindings = (await control.authorization()).policies.cluster_bindings
            monkeypatch.setattr(bindings, "_apply_events", lambda _: None)  # a silent watch
            await other_server.create(bind("view", "ada"))
            policies = Policies(store, UnreadableRows(), control)
            with pytest.raises(Unavailable, match="is old"):
                await policies.revoke("view", Subject("User", "ada"), "")
        finally:
            await control.close()


async def test_a_role_with_many_bindings_is_evaluated_once() -> None:
    """Its rules were visited for each binding."""
    role = ClusterRole(meta("large"), rules=tuple(rule("get", f"r{n}") for n in range(100)))
    async with embedded() as store, access_over(store) as access:

        async def review() -> None:
            access.authorizer.who_can(action("get /debug"))
            access.authorizer.allows(user("ada"), action("get pods"))

        await access.create(role, bind(role, "ada"))
        with_one = await calls_on_loop(review)
        await access.create(*(bind(role, "ada", f"u{number}") for number in range(20)))
        assert await calls_on_loop(review) < 2 * with_one


async def test_users_and_namespaces_with_the_same_roles_share_their_rules() -> None:
    """After any change, the rules were copied and evaluated for each user in each namespace."""
    role = ClusterRole(meta("large"), rules=tuple(rule("get", f"r{n}") for n in range(300)))
    async with embedded() as store, access_over(store) as access:

        async def may_read(name: str, namespace: str) -> bool:
            return access.authorizer.allows(user(name), action("get r0", namespace))

        await access.create(role, bind(role, "operator"), bind(role, "ada", namespace="a"))
        first = await calls_on_loop(lambda: may_read("operator", "a"))
        assert await calls_on_loop(lambda: may_read("operator", "b")) < first / 10
        assert await calls_on_loop(lambda: may_read("ada", "a")) < first / 10
        assert await may_read("ada", "a")
        assert not await may_read("ada", "b")
