"""Finds applications, reviews their deployments, and writes their `Application`s.

It reads all namespaces with the server's rights, and tells a user only what they may see.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final, cast

from msgspec.structs import replace

from decube.applications import revisions
from decube.applications.consents import Transition, find_consents, hosts_of, published_ports
from decube.applications.names import APPLICATION_LABEL, WORKLOAD_KINDS
from decube.applications.origin import ProjectIdentity, merge_identities
from decube.applications.projects import conflicts, joined_networks
from decube.applications.projects.conflicts import Claimant, Holder
from decube.applications.projects.definition import API_VERSION, APPLICATIONS, DEFINITION, KIND
from decube.applications.projects.locations import choose_location
from decube.applications.projects.memory import content_of, memory_of
from decube.applications.projects.neighbours import with_neighbours
from decube.applications.projects.node_ports import require_no_listeners
from decube.applications.projects.trust import TrustedRevisions
from decube.applications.projects.types import Location, Review
from decube.client.kubernetes.own_api import connect
from decube.kit.errors import AlreadyExists, Conflict, Corrupt, NotFound, Unavailable
from decube.kube.kinds import (
    CONFIG_MAPS,
    CUSTOM_RESOURCE_DEFINITIONS,
    DAEMON_SETS,
    DEPLOYMENTS,
    INGRESSES,
    NAMESPACES,
    NODES,
    SERVICES,
)
from decube.kube.metadata import labels_of, name_of, namespace_of
from decube.kube.namespaces import is_scratch_namespace
from decube.kube.teams.policy import TEAM_LABEL

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from decube.applications.needs import ApplicationsNeeds
    from decube.applications.origin import Origin
    from decube.applications.projects.types import Lookup
    from decube.applications.revisions import Revision
    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.resource import Object
    from decube.kit.clock import Clock

_WRITES_MAX: Final = 50
_RETRY_S: Final = 0.1


class ProjectService:
    """The requests of authorized users. All methods raise `DecubeError`."""

    def __init__(self, needs: ApplicationsNeeds, clock: Clock) -> None:
        self._needs, self._listers, self._clock = needs, needs.listers, clock
        self.trusted = TrustedRevisions(needs.store, needs.kubeconfig)

    async def locate(self, lookup: Lookup, may_see: Callable[[str], bool]) -> Location:
        """Return the application that a command means, in the namespaces that its user may see."""
        config_maps = await self._listers.list_with_labels(CONFIG_MAPS, "", revisions.LABELS)
        running = {(namespace_of(c), labels_of(c)[APPLICATION_LABEL]) for c in config_maps}
        kind = self._listers.find_kind(API_VERSION, KIND)
        listed = await self._listers.list_objects(kind) if kind else []
        stored = {(namespace_of(obj), name_of(obj)): obj for obj in listed}
        defaults = filter(None, (lookup.default_namespace, lookup.home_namespace))
        visible = []
        with connect(self._needs.kubeconfig) as admin:
            for key in sorted({*running, *stored, *((place, lookup.name) for place in defaults)}):
                namespace, name = key
                is_scratch = is_scratch_namespace(namespace) and namespace != lookup.namespace
                if not name or is_scratch or not may_see(namespace):
                    continue
                if name == lookup.name:  # Not from caches, which may lack the last deployment.
                    history, current = await _read(admin, namespace, name)
                    memory, is_running = memory_of(history or (), current), history != []
                else:
                    memory, is_running = memory_of((), stored.get(key)), key in running
                if memory:
                    visible.append(Location(name, namespace, memory, is_running))
        return choose_location(lookup, visible, may_use_default=may_see(lookup.default_namespace))

    async def review(
        self, claimant: Claimant, objects: Sequence[Object], origin: Origin | None
    ) -> Review:
        """Return what a deployment needs consent for, unless it has conflicts."""
        with connect(self._needs.kubeconfig) as admin:
            history, stored = await _read(admin, claimant.namespace, claimant.name)
        history = history or []
        memory, deployed = memory_of(history, stored), revisions.last_deployed(history)
        earlier = memory.origin.project if memory else ProjectIdentity()
        transition = Transition(
            running=deployed.objects if deployed else (),
            objects=objects,
            earlier_project=None if earlier == ProjectIdentity() else earlier,
            project=origin.project if origin else None,
        )
        with connect(self._needs.kubeconfig) as admin:
            transition = await with_neighbours(transition, admin, claimant.namespace, claimant.name)
        if networks := joined_networks.new_networks(transition.running, objects):
            shared = await self._read_shared_networks(claimant.namespace)
            closed = joined_networks.find_closed_networks(claimant.name, networks, shared)
            transition = transition._replace(closed_networks=closed)
        warnings = await self.require_no_conflicts(claimant, objects, transition.running)
        if origin:
            origin = replace(origin, project=merge_identities(earlier, origin.project))
        return Review(tuple(find_consents(transition)), tuple(warnings), origin)

    async def require_no_conflicts(
        self, claimant: Claimant, objects: Sequence[Object], running: Sequence[Object]
    ) -> list[str]:
        """Raise `Conflict` if others serve a domain or a port. Returns what was not checked."""
        ports = await self.require_no_holders(claimant, objects, ())
        if not ports or _uses_host_network(running):  # Then the listener can be its own.
            return []
        nodes = await self._listers.list_objects(NODES)
        with connect(self._needs.kubeconfig) as admin:
            return await require_no_listeners(admin, nodes, ports, names_nodes=claimant.may_see(""))

    async def require_no_holders(
        self, claimant: Claimant, objects: Sequence[Object], pending: Sequence[Holder]
    ) -> dict[tuple[int, str], Object]:
        """Raise `Conflict` if other objects have a domain or a port. Returns the new ports."""
        if not hosts_of(objects) and not published_ports(objects):
            return {}
        others = (holder for holder in pending if not claimant.owns(holder))
        holders = [*await self._read_holders(), *others]
        conflicts.require_free_domains(claimant, objects, holders)
        if self._needs.has_address_pool:  # Each Service gets an address of its own.
            return {}
        ports = conflicts.new_ports(claimant, objects, holders)
        conflicts.require_free_ports(claimant, ports, holders)
        return ports

    async def record(self, namespace: str, name: str) -> None:
        """Create or update the `Application` of an application that has, or had, revisions."""
        with connect(self._needs.kubeconfig) as admin:
            for _ in range(_WRITES_MAX):
                # A new kind is served a moment after its definition, and others write too.
                with suppress(AlreadyExists, Conflict, NotFound):
                    return await self._write(admin, namespace, name)
                await self._clock.sleep(_RETRY_S)
        raise Unavailable(f"the Application {name} in {namespace} could not be written in time")

    async def _write(self, admin: KubernetesClient, namespace: str, name: str) -> None:
        history, stored = await _read(admin, namespace, name)
        await self.trusted.find(history or ())  # before an editor can change an adopted one
        content = content_of(history, stored)
        if stored:
            if stored | content != stored:
                await admin.update(APPLICATIONS, namespace, name, stored | content)
        elif history:
            if self._listers.find_kind(API_VERSION, KIND) is None:
                with suppress(AlreadyExists):
                    await admin.create(CUSTOM_RESOURCE_DEFINITIONS, "", DEFINITION)
            header = {"apiVersion": API_VERSION, "kind": KIND, "metadata": {"name": name}}
            await admin.create(APPLICATIONS, namespace, header | content)

    async def _read_shared_networks(self, namespace: str) -> dict[str, set[str]]:
        """Return all applications, each with the networks on which a namespace can reach it."""
        kinds = (DEPLOYMENTS, DAEMON_SETS)
        await self._listers.wait_until_current((*kinds, NAMESPACES))
        workloads: list[Object] = []
        for kind in kinds:
            listed = await self._listers.list_with_labels(kind, "", frozenset({APPLICATION_LABEL}))
            workloads += cast("list[Object]", listed)
        teams = await self._listers.list_with_labels(NAMESPACES, "", frozenset({TEAM_LABEL}))
        of_teams = set(map(name_of, teams))
        return joined_networks.networks_by_application(workloads, namespace, of_teams)

    async def _read_holders(self) -> list[Holder]:
        await self._listers.wait_until_current((INGRESSES, SERVICES))
        holders = []
        for kind in (INGRESSES, SERVICES):
            for obj in cast("list[Object]", await self._listers.list_objects(kind)):
                holder = {"spec": {}, **obj, "kind": kind.kind}
                holders.append(Holder(obj["metadata"]["namespace"], holder))
        return holders


async def _read(
    admin: KubernetesClient, namespace: str, name: str
) -> tuple[list[Revision] | None, Object | None]:
    """Return the revisions, or None if one is damaged, and the `Application`."""
    history = None
    with suppress(Corrupt):  # The commands that need the revisions report that.
        history = await revisions.read_revisions(admin, namespace, name)
    try:
        return history, await admin.get(APPLICATIONS, namespace, name)
    except NotFound:
        return history, None


def _uses_host_network(objects: Sequence[Object]) -> bool:
    workloads = (obj for obj in objects if obj["kind"] in WORKLOAD_KINDS)
    return any(obj["spec"]["template"]["spec"].get("hostNetwork") for obj in workloads)
