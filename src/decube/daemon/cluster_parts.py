"""Creates the parts that use the Kubernetes control plane, from what their server has."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from decube.applications.needs import ApplicationsNeeds, Servers
from decube.applications.part import ApplicationsPart
from decube.backups.needs import BackupsNeeds
from decube.backups.part import BackupsPart
from decube.config.clusters import SIZES, runs_etcd_member
from decube.drains.part import DrainsNeeds, DrainsPart
from decube.images.part import ImagesNeeds, ImagesPart
from decube.kube.errors import StatusError
from decube.machine_updates.part import MachinePlansNeeds, MachinePlansPart
from decube.replicas.needs import ReplicasNeeds
from decube.replicas.part import ReplicasPart
from decube.server_state import with_scheme

if TYPE_CHECKING:
    from pathlib import Path

    from decube.apiserver.identity.files import CredentialFileWriter
    from decube.backups.agent_link import AgentLink
    from decube.images.server.service import ImageCluster
    from decube.kit.cron import CronSchedule
    from decube.offsite_copies.needs import CopiesNeeds
    from decube.offsite_copies.part import CopiesPart
    from decube.orchestrator.part import KubernetesControlPlanePart
    from decube.server_state import NodeState
    from decube.store.protocol import Store


def create_images(
    node: NodeState, store: Store, data_directory: Path, control_plane: KubernetesControlPlanePart
) -> ImagesPart:
    """Return the part for the cluster's images."""

    def cluster() -> ImageCluster:
        from decube.images.server.service import ImageCluster  # noqa: PLC0415 - only with images

        return ImageCluster(
            control_plane.encrypting_store,
            lambda: node.peer_directories(),  # noqa: PLW0108 - the attribute is replaced
            control_plane.servers.refresh_cached_server_list,
            control_plane.served_kinds,
        )

    needs = ImagesNeeds(
        settings=node.settings,
        store=store,
        data_directory=data_directory,
        cluster=cluster,
        find_namespace_uid=control_plane.find_namespace_uid,
        is_leader=lambda: node.leadership.is_leader,
        wait_until_ready=control_plane.wait_until_ready,
    )
    return ImagesPart(needs)


def create_machine_plans(server: CopiesNeeds, copies: CopiesPart) -> MachinePlansPart:
    """Return the part that upgrades and reboots machines."""
    needs = MachinePlansNeeds(
        store=server.store,
        data_directory=server.data_directory,
        peers=lambda: server.node.peer_directories(),  # noqa: PLW0108 - the attribute is replaced
        running_servers=server.control_plane.servers.cached_running_servers,
        find_news=copies.find_news,
    )
    return MachinePlansPart(needs)


def create_applications(
    node: NodeState,
    store: Store,
    control_plane: KubernetesControlPlanePart,
    kubeconfig: Path,
    replicas: ReplicasPart,
) -> ApplicationsPart:
    """Return the part that rolls out applications."""
    needs = ApplicationsNeeds(
        store=store,
        listers=control_plane.listers,
        kubeconfig=kubeconfig,
        find_namespace_uid=control_plane.find_namespace_uid,
        is_leader=lambda: node.leadership.is_leader,
        wait_until_ready=control_plane.wait_until_ready,
        old_servers=partial(control_plane.servers.servers_without, "deployments"),
        has_address_pool=bool(node.settings.orchestrator.load_balancer_pool),
        node_timeout_s=node.settings.orchestrator.node_timeout.seconds,
        servers=partial(_describe_servers, node, control_plane),
        simulate_scheduler=control_plane.simulate_scheduler,
        describe_copies=replicas.describe_copies,
    )
    return ApplicationsPart(needs)


def _describe_servers(node: NodeState, control_plane: KubernetesControlPlanePart) -> Servers:
    running, settings = control_plane.servers.cached_running_servers(), node.settings
    if runs_etcd_member(settings):
        listed = max(1, len(node.servers.hosts if node.servers else settings.node.peer_addresses))
        members = max(size for size in SIZES if size <= listed)  # A further one is a spare.
        return Servers(running, members // 2 + 1)
    if settings.store.backend == "embedded":  # Only a person promotes a standby.
        primary = with_scheme(node.leadership.leader_address)
        running = tuple(server for server in running if server.address == primary) or running[:1]
    return Servers(running, 1)


def create_drains(
    node: NodeState, store: Store, control_plane: KubernetesControlPlanePart, kubeconfig: Path
) -> DrainsPart:
    """Return the part that drains nodes."""
    needs = DrainsNeeds(
        store=store,
        kubeconfig=kubeconfig,
        is_leader=lambda: node.leadership.is_leader,
        wait_until_ready=control_plane.wait_until_ready,
        old_servers=partial(control_plane.servers.servers_without, "drains"),
    )
    return DrainsPart(needs)


def create_replicas(
    node: NodeState, store: Store, control_plane: KubernetesControlPlanePart, kubeconfig: Path
) -> ReplicasPart:
    """Return the part that keeps copies of volumes on second nodes."""
    needs = ReplicasNeeds(
        store=store,
        listers=control_plane.listers,
        kubeconfig=kubeconfig,
        dial=partial(dial_agent, control_plane),
        find_namespace_uid=control_plane.find_namespace_uid,
        is_leader=lambda: node.leadership.is_leader,
        wait_until_ready=control_plane.wait_until_ready,
    )
    return ReplicasPart(needs)


def create_backups(
    server: CopiesNeeds,
    copies: CopiesPart,
    files: CredentialFileWriter,
    machine_plans: MachinePlansPart,
) -> BackupsPart:
    """Return the part for the backups of applications."""
    node, control_plane = server.node, server.control_plane
    needs = BackupsNeeds(
        settings=node.settings,
        store=server.store,
        data_directory=server.data_directory,
        keyring=server.keyring,
        location=node.location,
        ownership=node.ownership,
        listers=control_plane.listers,
        find_namespace_uid=control_plane.find_namespace_uid,
        kubeconfig=files.kubeconfig,
        ca_pem=lambda: files.identity.ca_bundle,
        peers=lambda: (*node.peer_directories(), *copies.directories()),
        dial=lambda name: server.dial(name, ""),
        parse_cron=_parse_cron,
        images=server.images,
        is_leader=lambda: node.leadership.is_leader,
        has_defaults=node.has_default_backups,
        on_backup=lambda: node.on_backup(),  # noqa: PLW0108 - the attribute is replaced
        wait_until_ready=control_plane.wait_until_ready,
        find_missing_copies=copies.find_problems,
        find_running_action=machine_plans.find_running_action,
    )
    return BackupsPart(needs)


async def dial_agent(
    control_plane: KubernetesControlPlanePart, node: str, query: str
) -> AgentLink | None:
    """Ask a node's agent for a connection for backups. Returns None if it is not connected."""
    task = {"kind": "backup", "method": "POST", "pod": {"namespace": "", "name": "", "uid": ""}}
    try:
        return await control_plane.agents.request_dial_back_connection(
            node, {**task, "container": "", "query": query, "headers": {}}
        )
    except StatusError:
        return None


def _parse_cron(expression: str, zone: str) -> CronSchedule:
    """Schedules of backups have the syntax and the messages of those of jobs."""
    from decube.jobs.schedules.recurrence import parse_cron  # noqa: PLC0415 - only with schedules

    return parse_cron(expression, zone)
