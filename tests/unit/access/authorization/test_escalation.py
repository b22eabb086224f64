"""Users grant only what they may do themselves, unless they may `escalate` or `bind`."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.access.policies import Access, access_over, bind, meta, rule, user
from tests.support.store.backends import embedded

from decube.access.authorization.rules import EVERYTHING, Rule
from decube.access.authorization.types import GROUP, AggregationRule, ClusterRole, Role
from decube.access.users import ADMINISTRATORS
from decube.kit.errors import Denied, Invalid, NotFound
from decube.model.selector import LabelSelector

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.access.authorization.types import AnyBinding, AnyRole

JANE = user("jane")
PODS = rule("get list", "pods")


@pytest.fixture
async def access() -> AsyncIterator[Access]:
    async with embedded() as store, access_over(store) as opened:
        yield opened


def check(access: Access, item: AnyRole | AnyBinding, missing: str = "") -> None:
    """Check whether jane may write an object; `missing` is what the rejection names."""
    if not missing:
        access.authorizer.check_write(JANE, item)
        return
    with pytest.raises(Denied) as rejected:
        access.authorizer.check_write(JANE, item)
    assert missing in rejected.value.message


async def test_a_role_contains_only_what_its_writer_may_do(access: Access) -> None:
    own = Role(meta("own", "team"), rules=(PODS, rule("get", "configmaps", "settings")))
    await access.create(own, bind(own, "jane", namespace="team"))
    check(access, Role(meta("copy", "team"), rules=own.rules))
    check(access, Role(meta("one", "team"), rules=(rule("get", "pods", "web"),)))
    check(access, Role(meta("more", "team"), rules=(rule("get delete", "pods"),)), "delete pods")
    check(access, Role(meta("all", "team"), rules=(rule("*", "pods"),)), "* pods")
    check(access, Role(meta("any", "team"), rules=(rule("get", "configmaps"),)), "get configmaps")
    check(access, Role(meta("copy", "other"), rules=own.rules), "get pods, list pods")
    # A ClusterRole can be bound everywhere.
    check(access, ClusterRole(meta("copy"), rules=(PODS,)), "get pods")


async def test_a_binding_grants_only_what_its_writer_may_do(access: Access) -> None:
    await access.create(bind("edit", "jane", namespace="team"))
    check(access, bind("view", "dave", namespace="team"))
    check(access, bind("edit", "dave", namespace="team"))
    check(
        access, bind("admin", "dave", namespace="team"), "may not grant clusterrole admin in team"
    )
    check(access, bind("view", "dave", namespace="other"), "get ")
    check(access, bind("view", "dave"), "everywhere")
    with pytest.raises(NotFound, match="clusterrole missing not found"):
        check(access, bind("missing", "dave", namespace="team"))


async def test_the_verbs_escalate_and_bind_lift_the_limit(access: Access) -> None:
    free = ClusterRole(
        meta("free"),
        rules=(
            Rule(("escalate",), (GROUP,), ("roles",)),
            Rule(("bind",), (GROUP,), ("clusterroles",), ("view",)),
        ),
    )
    await access.create(free, bind(free, "jane", namespace="team"))
    check(access, Role(meta("all", "team"), rules=(rule("*", "*"),)))
    check(access, ClusterRole(meta("all"), rules=(rule("*", "*"),)), "* *")
    check(access, bind("view", "dave", namespace="team"))
    check(access, bind("edit", "dave", namespace="team"), "may not grant clusterrole edit")


async def test_only_users_that_may_do_everything_write_aggregated_roles(access: Access) -> None:
    """Such a role collects rules that others write later."""
    collecting = ClusterRole(
        meta("collecting"), aggregation_rule=AggregationRule((LabelSelector(),))
    )
    await access.create(bind("admin", "jane"))
    check(access, collecting, "which collects the rules of others")
    # Replacing one could take away rules that its users need.
    with pytest.raises(Denied):
        access.authorizer.check_write(JANE, ClusterRole(meta("collecting")), collecting)
    await access.create(bind("cluster-admin", "jane"))
    check(access, collecting)
    check(access, ClusterRole(meta("all"), rules=EVERYTHING))


async def test_a_binding_keeps_its_role(access: Access) -> None:
    root = user("root", ADMINISTRATORS)
    before = bind("view", "dave", namespace="team")
    access.authorizer.check_write(root, bind("view", "anna", namespace="team"), before)
    with pytest.raises(Invalid, match="roleRef cannot be changed"):
        access.authorizer.check_write(root, bind("edit", "dave", namespace="team"), before)
