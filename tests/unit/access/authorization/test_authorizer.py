"""Roles and bindings allow what Kubernetes' documentation says.

https://kubernetes.io/docs/reference/access-authn-authz/rbac/
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.support.access.policies import KINDS, Access, access_over, action, bind, meta, rule, user
from tests.support.cost import calls_on_loop
from tests.support.store.backends import embedded

from decube.access.authorization.rules import Rule
from decube.access.authorization.types import ClusterRole, Role
from decube.access.permissions import PUBLIC, Attributes
from decube.access.users import ADMINISTRATORS, ANONYMOUS, User
from decube.kit.errors import Denied
from decube.store.types import Delete, KeyRange, Txn

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

JANE, DAVE = user("jane"), user("dave")


@pytest.fixture
async def access() -> AsyncIterator[Access]:
    async with embedded() as store, access_over(store) as opened:
        yield opened


def check(access: Access, who: User, allowed: list[str], rejected: list[str], where: str) -> None:
    """Check actions like `get pods`, or `get pods web` on one object, in a namespace."""
    for expected, texts in ((True, allowed), (False, rejected)):
        for text in texts:
            verb, resource, *name = text.split()
            desired = action(f"{verb} {resource}", where, *name)
            assert access.authorizer.allows(who, desired) is expected, text


async def test_a_role_binding_allows_reading_pods_in_its_namespace(access: Access) -> None:
    reader = Role(meta("pod-reader", "default"), rules=(rule("get watch list", "pods"),))
    await access.create(reader, bind(reader, "jane", namespace="default"))
    rejected = ["create pods", "get pods/log", "get secrets", "get pods.apps"]
    check(
        access, JANE, ["get pods", "list pods", "watch pods", "get pods web"], rejected, "default"
    )
    check(access, JANE, [], ["get pods", "list pods"], "other")
    check(access, DAVE, [], ["get pods"], "default")


async def test_a_list_in_all_namespaces_needs_a_binding_for_all(access: Access) -> None:
    reader = ClusterRole(meta("secret-reader"), rules=(rule("get watch list", "secrets"),))
    await access.create(
        reader,
        bind(reader, "dave", namespace="development"),
        bind(reader, "group:manager"),
    )
    check(access, DAVE, ["list secrets"], [], "development")
    check(access, DAVE, [], ["list secrets"], "")
    manager = user("anna", "manager")
    check(access, manager, ["list secrets"], ["delete secrets"], "")
    check(access, manager, ["list secrets"], ["delete secrets"], "any-namespace")


async def test_names_allow_actions_on_these_objects_only(access: Access) -> None:
    updater = Role(
        meta("configmap-updater", "default"),
        rules=(rule("update get list create", "configmaps", "my-configmap"),),
    )
    await access.create(updater, bind(updater, "jane", namespace="default"))
    allowed = ["update configmaps my-configmap", "get configmaps my-configmap"]
    rejected = ["get configmaps other", "list configmaps", "create configmaps", "get configmaps"]
    # kubectl sends the field selector metadata.name as the name of a list.
    check(access, JANE, [*allowed, "list configmaps my-configmap"], rejected, "default")


async def test_subresources_need_their_own_rule(access: Access) -> None:
    role = ClusterRole(
        meta("logs"), rules=(rule("get", "pods pods/log"), rule("update", "*/scale"))
    )
    await access.create(role, bind(role, "jane"))
    allowed = ["get pods/log", "update deployments/scale", "update pods/scale"]
    check(access, JANE, allowed, ["get pods/exec", "update deployments", "update pods/log"], "x")


async def test_urls_that_are_not_resources_need_a_binding_for_all_namespaces(
    access: Access,
) -> None:
    urls = ClusterRole(
        meta("urls"), rules=(Rule(("get",), non_resource_urls=("/logs", "/debug/*")),)
    )
    await access.create(urls, bind(urls, "jane"), bind(urls, "dave", namespace="default"))
    check(access, JANE, ["get /logs", "get /debug/x/y"], ["get /logs/x", "post /logs"], "")
    in_namespace = Attributes(action("get /logs").permission, "default", path="/logs")
    assert not access.authorizer.allows(DAVE, in_namespace)


async def test_a_service_account_is_a_subject(access: Access) -> None:
    await access.create(
        bind("view", "account:kube-system/default"),
        bind("edit", "account:builder", namespace="ci"),
        bind("admin", "group:system:serviceaccounts:qa", namespace="qa"),
    )
    assert access.authorizer.allows(
        user("system:serviceaccount:kube-system:default"), action("get pods", "x")
    )
    # Without a namespace, the account is in that of the binding.
    assert access.authorizer.allows(
        user("system:serviceaccount:ci:builder"), action("create pods", "ci")
    )
    qa = user("system:serviceaccount:qa:any", "system:serviceaccounts:qa")
    assert access.authorizer.allows(qa, action("create roles.rbac.authorization.k8s.io", "qa"))


async def test_administrators_may_do_everything_and_all_may_use_what_is_public(
    access: Access,
) -> None:
    administrator = User(name="root", groups=(ADMINISTRATORS,), method="certificate")
    for text in ("delete tokens.decube", "escalate clusterroles", "delete /anything"):
        assert access.authorizer.allows(administrator, action(text))
    assert access.authorizer.allows(ANONYMOUS, Attributes(PUBLIC))
    assert access.authorizer.allows(ANONYMOUS, action("get /version"))
    assert not access.authorizer.allows(ANONYMOUS, action("get /api"))


async def test_a_rejection_names_the_role_and_the_command_that_grants_it(access: Access) -> None:
    with pytest.raises(Denied) as rejected:
        access.authorizer.check(JANE, action("delete pods", "team", "web"))
    assert rejected.value.message == (
        "jane may not delete pods web in namespace team: the role edit allows it"
    )
    command = "decube access grant edit --user jane --namespace team"
    assert command in str(rejected.value.details["hint"])
    await access.create(bind("edit", "jane", namespace="team"))
    access.authorizer.check(JANE, action("delete pods", "team", "web"))


async def test_a_member_is_not_advised_to_get_a_role_in_the_whole_cluster(access: Access) -> None:
    await access.create(bind("admin", "jane", namespace="team"))
    for text in ("get nodeinfo.decube", "create tokens.decube", "list pods"):
        with pytest.raises(Denied) as rejected:
            access.authorizer.check(JANE, action(text))
        assert "access grant" not in rejected.value.details["hint"]


async def test_a_rejection_names_the_namespaces_that_need_no_new_grant(access: Access) -> None:
    """After a forgotten `--namespace`, the hint only asked for a wider grant."""

    def hint(text: str, namespace: str) -> str:
        with pytest.raises(Denied) as rejected:
            access.authorizer.check(JANE, action(text, namespace))
        return str(rejected.value.details["hint"]).partition("an administrator")[0]

    await access.create(
        bind("edit", "jane", namespace="team"),
        bind("view", "group:system:authenticated", namespace="docs"),
        bind("edit", "dave", namespace="other"),
    )
    both = "jane has such a role only in docs, team: use `--namespace docs`, or "
    assert hint("list pods", "default") == hint("list pods", "") == both
    assert "only in team: use `--namespace team`" in hint("delete pods", "docs")
    assert "only in team: use `--namespace team`" in hint("create runs.decube", "")
    assert hint("create leases.decube", "") == "jane has such a role only in team, but "
    assert hint("create roles.rbac.authorization.k8s.io", "team") == ""
    await access.create(bind("cluster-admin", "jane", namespace="own"))
    assert "`--namespace own`" in hint("list roles.rbac.authorization.k8s.io", "")
    assert hint("list clusterroles.rbac.authorization.k8s.io", "").endswith("only in own, but ")


async def test_who_can_names_subjects_with_their_bindings(access: Access) -> None:
    await access.create(bind("edit", "jane", namespace="team"), bind("view", "dave", "group:ops"))
    found = access.authorizer.who_can(action("list pods", "team"))
    names = {(grant.subject.name, grant.binding, grant.namespace) for grant in found}
    assert names == {
        (ADMINISTRATORS, "", ""),
        (ADMINISTRATORS, "cluster-admin", ""),
        ("jane", "edit-jane", "team"),
        ("dave", "view-dave-group:ops", ""),
        ("ops", "view-dave-group:ops", ""),
    }
    found = access.authorizer.who_can(action("create pods", "other"))
    assert {grant.subject.name for grant in found} == {ADMINISTRATORS}


async def test_an_executor_does_only_its_own_work(access: Access) -> None:
    """No role allowed an executor anything, so it ran no jobs."""
    one = user("system:executor:one", "system:executors")
    work = "update executors/work.decube"
    check(access, one, [f"{work} one"], [work, f"{work} two", "update runs/log.decube"], "")
    check(access, user("system:executor:one"), [], [f"{work} one"], "")
    found = access.authorizer.who_can(action(work, name="one"))
    assert [grant.subject.name for grant in found[1:2]] == ["system:executor:one"]


async def test_a_new_binding_does_not_resolve_aggregated_roles_again(access: Access) -> None:
    """After each change of any binding, a request of an `admin` scanned all ClusterRoles."""

    async def authorize() -> None:
        check(access, JANE, ["get pods"], [], "default")

    async def calls_after_binding(subject: str) -> int:
        await authorize()
        await access.create(bind("view", subject, namespace="other"))
        return await calls_on_loop(authorize)

    await access.create(bind("admin", "jane", namespace="default"))
    with_few_roles = await calls_after_binding("anna")
    await access.create(*(ClusterRole(meta(f"role-{number}")) for number in range(100)))
    assert await calls_after_binding("dave") < 1.2 * with_few_roles


async def test_resolving_an_aggregated_role_visits_only_its_sources(access: Access) -> None:
    """After each change of any role, a request of an `admin` scanned all ClusterRoles."""

    async def authorize() -> None:
        check(access, JANE, ["get pods"], [], "default")

    await access.create(bind("admin", "jane", namespace="default"))
    with_few_roles = await calls_on_loop(authorize)
    await access.create(*(ClusterRole(meta(f"role-{number}")) for number in range(200)))
    assert await calls_on_loop(authorize) < 1.2 * with_few_roles


@pytest.mark.parametrize("namespace", ["", "default"])
async def test_a_deleted_role_allows_nothing(access: Access, namespace: str) -> None:
    kind = Role if namespace else ClusterRole
    reader = kind(meta("reader", namespace), rules=(rule("get", "pods"),))
    await access.create(reader, bind(reader, "jane", namespace="default"))
    check(access, JANE, ["get pods"], [], "default")
    key = f"{KINDS[kind].root}{namespace}/reader".replace("//", "/").encode()
    await access.settle((await access.store.txn(Txn(success=(Delete(KeyRange(key)),)))).revision)
    check(access, JANE, [], ["get pods"], "default")
