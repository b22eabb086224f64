"""Of two simultaneous writes that claim a host name, only one succeeds."""

from __future__ import annotations

from functools import partial
from itertools import product
from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.registries import registry_on
from tests.support.orchestrator.teams import rule
from tests.support.store.backends import embedded

from decube.kube.docker.compose_networks import NAMES, SHARED_NAMES
from decube.kube.errors import StatusError
from decube.kube.kinds import INGRESSES, NAMESPACES, SERVICES
from decube.kube.metadata import with_metadata
from decube.registry.options import WriteOptions
from decube.registry.reservations import find_leaked_ip_and_port_allocations
from decube.store.types import Put
from decube.store.wrappers import DelegatingStore

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.registry.service import Registry
    from decube.store.types import Txn, TxnResult

    Claim = Callable[[Registry, str], Awaitable[object]]

HOST = "shop.example.com"
TEAM = {"labels": {"decube.io/team": "true"}, "annotations": {"team.decube.io/hosts": HOST}}


async def create_team(registry: Registry, name: str) -> object:
    namespace = {"metadata": {"name": f"new-{name}", **TEAM}}
    return await registry.create(NAMESPACES, namespace, WriteOptions())


async def become_team(registry: Registry, name: str) -> object:
    return await registry.update(
        NAMESPACES, ("", name), lambda old: with_metadata(old, TEAM), WriteOptions()
    )


async def create_ingress(registry: Registry, name: str) -> object:
    ingress = {"metadata": {"namespace": name, "name": "new"}, "spec": {"rules": [rule(HOST)]}}
    return await registry.create(INGRESSES, ingress, WriteOptions())


async def change_ingress(registry: Registry, name: str) -> object:
    spec = {"rules": [rule(HOST)]}
    return await registry.update(
        INGRESSES, (name, "old"), lambda old: {**old, "spec": spec}, WriteOptions()
    )


TEAM_CLAIMS, INGRESS_CLAIMS = (create_team, become_team), (create_ingress, change_ingress)


async def add_namespace_with_ingress(registry: Registry, name: str) -> None:
    await registry.create(NAMESPACES, {"metadata": {"name": name}}, WriteOptions())
    metadata, spec = {"namespace": name, "name": "old"}, {"rules": [rule("a.example")]}
    await registry.create(INGRESSES, {"metadata": metadata, "spec": spec}, WriteOptions())


class OvertakenStore(DelegatingStore):
    """Lets another server write between the admission of an object and its transaction."""

    rival: Callable[[], Awaitable[object]] | None = None

    async def txn(self, request: Txn) -> TxnResult:
        if self.rival and any(isinstance(operation, Put) for operation in request.success):
            rival, self.rival = self.rival, None
            await rival()
        return await self._store.txn(request)


@pytest.mark.parametrize(
    ("winner", "loser"),
    [
        *product(TEAM_CLAIMS, (*TEAM_CLAIMS, *INGRESS_CLAIMS)),
        *product(INGRESS_CLAIMS, TEAM_CLAIMS),
    ],
)
async def test_the_later_of_two_simultaneous_claims_is_denied(winner: Claim, loser: Claim) -> None:
    async with (
        embedded() as store,
        registry_on(store) as fast,
        registry_on(overtaken := OvertakenStore(store)) as slow,
    ):
        for name in "ab":
            await add_namespace_with_ingress(fast, name)
        overtaken.rival = partial(winner, fast, "a")
        with pytest.raises(StatusError, match=f'the host "{HOST}"'):
            await loser(slow, "b")
        assert overtaken.rival is None
        assert await find_leaked_ip_and_port_allocations(store, ()) == []


@pytest.mark.parametrize("claim", [*TEAM_CLAIMS, *INGRESS_CLAIMS])
async def test_a_simultaneous_change_of_another_team_fails_no_claim(claim: Claim) -> None:
    async with embedded() as store, registry_on(overtaken := OvertakenStore(store)) as registry:
        await add_namespace_with_ingress(registry, "a")
        other = {"metadata": {"name": "b", "labels": TEAM["labels"]}}
        overtaken.rival = partial(registry.create, NAMESPACES, other, WriteOptions())
        assert HOST in str(await claim(registry, "a"))


async def test_only_a_service_of_no_team_has_names_in_shared_networks() -> None:
    async with embedded() as store, registry_on(store) as registry:
        await create_team(registry, "a")
        await registry.create(NAMESPACES, {"metadata": {"name": "b"}}, WriteOptions())
        for namespace, is_shared in (("new-a", False), ("b", True)):
            names = {NAMES: "db", SHARED_NAMES: "db.bus"}
            metadata = {"namespace": namespace, "name": "db", "annotations": names}
            service = {"metadata": metadata, "spec": {"clusterIP": "None"}}
            stored = str(await registry.create(SERVICES, service, WriteOptions()))
            assert (NAMES in stored, "db.bus" in stored) == (True, is_shared)
