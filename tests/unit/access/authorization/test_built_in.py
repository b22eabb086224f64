"""The built-in roles have what the documentation says, and stay complete."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import pytest
from msgspec.structs import replace
from structlog.testing import capture_logs
from tests.support.access.policies import Access, access_over, action, bind, meta, rule, user
from tests.support.store.backends import embedded
from tests.support.waiting import WAIT_S_MAX

from decube.access.authorization.built_in_roles import AUTO_UPDATE, BUILT_IN_ROLES
from decube.access.authorization.kinds import CLUSTER_ROLES
from decube.access.authorization.rules import actions
from decube.access.authorization.types import ClusterRole

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    from decube.access.users import User

VIEWER, EDITOR, ADMIN, ROOT = (user(name) for name in ("viewer", "editor", "administrator", "root"))


@pytest.fixture
async def access() -> AsyncIterator[Access]:
    async with embedded() as store, access_over(store) as opened:
        await opened.create(
            bind("view", "viewer"),
            bind("edit", "editor"),
            bind("admin", "administrator"),
            bind("cluster-admin", "root"),
        )
        yield opened


@pytest.mark.parametrize(
    ("least", "texts"),
    [
        (VIEWER, "get pods, list leases.decube, get metrics.decube, get pods/log, get jobs.batch"),
        (VIEWER, "list snapshots.decube, watch deployments.apps, get runs/log.decube"),
        (EDITOR, "create pods, get secrets, create leases.decube, create snapshots.decube"),
        (EDITOR, "delete deployments.apps, create pods/exec, create runs.decube"),
        (ADMIN, "create roles.rbac.authorization.k8s.io, update replication.decube"),
        (ADMIN, "delete snapshots.decube, create snapshots/restore.decube"),
        (ROOT, "create tokens.decube, get keys.decube, get snapshots/archive.decube"),
        (ROOT, "update clusterroles.rbac.authorization.k8s.io, delete nodes, get /debug"),
    ],
)
async def test_each_role_contains_the_smaller_ones(access: Access, least: User, texts: str) -> None:
    everybody = (VIEWER, EDITOR, ADMIN, ROOT)
    for text in texts.split(", "):
        allowed = [who for who in everybody if access.authorizer.allows(who, action(text))]
        assert tuple(allowed) == everybody[everybody.index(least) :], text


async def test_a_role_with_the_label_adds_to_the_built_in_ones(access: Access) -> None:
    """As Kubernetes' documentation shows for custom resources."""
    assert not access.authorizer.allows(VIEWER, action("get crontabs.stable.example.com"))
    labels = {"rbac.authorization.k8s.io/aggregate-to-view": "true"}
    crontabs = rule("get list watch", "crontabs", group="stable.example.com")
    await access.create(ClusterRole(meta("crontab-viewer", **labels), rules=(crontabs,)))
    for who in (VIEWER, EDITOR, ADMIN):
        assert access.authorizer.allows(who, action("get crontabs.stable.example.com"))


async def edit_role(
    access: Access, name: str, change: Callable[[ClusterRole], ClusterRole]
) -> None:
    """Change a stored role, and wait until all changes that follow from it are done."""
    changed = await access.objects(CLUSTER_ROLES).update("", name, change)
    await access.settle(changed.metadata.resource_version)


async def wait_until_allowed(access: Access, who: User, text: str) -> None:
    async with asyncio.timeout(WAIT_S_MAX):
        while not access.authorizer.allows(who, action(text)):
            await access.settle((await access.store.status()).revision)
            await asyncio.sleep(0)  # Neither of them yields if nothing has changed.


async def test_removed_rules_come_back_and_the_log_says_so(access: Access) -> None:
    """A release with more rules than the stored role has adds them in the same way."""
    own = rule("get", "nodes")
    with capture_logs() as logs:
        await edit_role(
            access, "decube:aggregate-to-view", lambda role: replace(role, rules=(own,))
        )
        await wait_until_allowed(access, VIEWER, "get leases.decube")
    assert access.authorizer.allows(VIEWER, action("get nodes"))
    assert [(line["event"], line["role"]) for line in logs] == [
        ("added missing permissions to a built-in role", "decube:aggregate-to-view")
    ]


async def test_with_the_annotation_a_change_stays_and_is_reported(access: Access) -> None:
    def without_rules(role: ClusterRole) -> ClusterRole:
        annotations = {AUTO_UPDATE: "false"}
        return replace(role, rules=(), metadata=replace(role.metadata, annotations=annotations))

    with capture_logs() as logs:
        await edit_role(access, "decube:aggregate-to-view", without_rules)
        # Completing another role shows that the first one was seen.
        await edit_role(access, "system:aggregate-to-view", lambda role: replace(role, rules=()))
        await wait_until_allowed(access, VIEWER, "get pods")
    assert not access.authorizer.allows(VIEWER, action("get leases.decube"))
    assert "a built-in role lacks permissions and is not updated" in {
        line["event"] for line in logs
    }


async def test_an_editor_has_all_of_the_role_deploy(access: Access) -> None:
    """Otherwise a team's administrator could not grant it."""
    (role,) = (role for role in BUILT_IN_ROLES if role.metadata.name == "deploy")
    assert all(access.authorizer.allows(EDITOR, entry) for entry in actions(role.rules or ()))


async def test_a_role_of_a_user_with_the_name_deploy_gains_nothing(access: Access) -> None:
    def as_own(role: ClusterRole) -> ClusterRole:
        return replace(role, rules=(), metadata=replace(role.metadata, labels={}, annotations={}))

    await access.create(bind("deploy", "ci"))
    await edit_role(access, "deploy", as_own)
    await edit_role(access, "system:aggregate-to-view", lambda role: replace(role, rules=()))
    await wait_until_allowed(access, VIEWER, "get pods")
    assert not access.authorizer.allows(user("ci"), action("create pods"))


async def test_a_deleted_role_is_created_again(access: Access) -> None:
    await access.objects(CLUSTER_ROLES).delete("", "view")
    await wait_until_allowed(access, VIEWER, "get pods")


async def test_a_second_server_changes_nothing(access: Access) -> None:
    before = (await access.store.status()).revision
    async with access_over(access.store) as second:
        assert second.authorizer.allows(VIEWER, action("get pods"))
    assert (await access.store.status()).revision == before
