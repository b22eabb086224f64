"""The backend `cluster`: runs this machine's etcd member, and connects to the cluster.

The server starts when the cluster has a leader. Until then its log says what it waits for. When it
stops, its connections close first, then etcd.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final, NamedTuple

import structlog

from decube.config.store_directories import log_directories
from decube.daemon.backends.cluster_options import (
    client_tls,
    derive_certificates,
    manager_dependencies,
    manager_options,
)
from decube.daemon.backends.cluster_store import ClusterStore
from decube.daemon.backends.local_member import LocalMember, find_local_member
from decube.daemon.backends.stores import has_log_segments
from decube.etcd_clusters.cluster_metrics import ClusterMetrics
from decube.etcd_clusters.manager import Manager, ManagerDependencies
from decube.etcd_clusters.pki.certificates import files_of
from decube.kit import logging
from decube.kit.clock import Clock, SystemClock
from decube.kit.errors import DecubeError
from decube.kit.exit_codes import ExitCode, StartFailure
from decube.kit.supervision import run_supervised
from decube.store.remote import Credentials, RemoteOptions, RemoteStore, TlsOptions
from decube.store.types import KeyRange, RangeRequest

if TYPE_CHECKING:
    from collections.abc import Sequence
    from contextlib import AsyncExitStack
    from pathlib import Path

    from decube.config.settings import Settings
    from decube.etcd_clusters.etcd_api.gateway import ClientTls
    from decube.etcd_clusters.options import ManagerOptions
    from decube.keyring.sources import SecretSources
    from decube.server_state import NodeState
    from decube.store.protocol import Store

_log = structlog.get_logger("decube.daemon")
_INTERVAL_S: Final = 1.0
_READ_TIMEOUT_S: Final = 2.0
_READ: Final = RangeRequest(range=KeyRange(b"/decube/leader"))
_SYSTEM_CLOCK: Final = SystemClock()


class MemberPlan(NamedTuple):
    """What the manager of this machine's member needs, and the client certificate for etcd."""

    options: ManagerOptions
    dependencies: ManagerDependencies
    tls: ClientTls | None


async def open_cluster(directory: Path, node: NodeState, resources: AsyncExitStack) -> RemoteStore:
    """Start the local etcd member and connect once the cluster has a leader.

    Raises `StartFailure` if the data directory belongs to an embedded store.
    """
    settings = node.settings
    _reject_embedded_data(settings, directory)
    plan = await asyncio.to_thread(plan_member, settings, find_local_member(settings), directory)
    manager = await start_manager(settings, plan, resources)
    await manager.wait_until_running()
    return await connect_to_cluster(node, manager, plan, resources)


def plan_member(
    settings: Settings, local: LocalMember, directory: Path, secrets: SecretSources | None = None
) -> MemberPlan:
    """Write the cluster's CA, and return the plan. Blocks for the disk. Raises `Invalid`.

    `secrets` has the cluster secret, if `settings` have the peer secret in its place.
    """
    derived = derive_certificates(settings, local, directory)
    tls = client_tls(settings, derived)
    options = manager_options(settings, local, directory, derived)
    return MemberPlan(options, manager_dependencies(settings, local, directory, tls, secrets), tls)


async def start_manager(settings: Settings, plan: MemberPlan, resources: AsyncExitStack) -> Manager:
    """Run the manager of the local member until `resources` close."""
    # The machines may wait for each other for a while, which must be visible.
    log_settings = settings.logging
    logging.configure(
        level=log_settings.level, form=log_settings.format, output=log_settings.output
    )
    manager = await Manager.open(plan.options, plan.dependencies)
    resources.push_async_callback(manager.close)
    group = await resources.enter_async_context(asyncio.TaskGroup())
    tasks = [
        group.create_task(run_supervised(task), name=f"cluster-{task.name}")
        for task in manager.tasks()
    ]
    resources.callback(lambda: [task.cancel() for task in tasks])
    _log.info("waits for the cluster", machine=plan.options.member.name, machines=plan.options.size)
    return manager


async def connect_to_cluster(
    node: NodeState,
    manager: Manager,
    plan: MemberPlan,
    resources: AsyncExitStack,
    future_members: Sequence[str] = (),
) -> RemoteStore:
    """Connect to the running member and the others, also to those that will join later."""
    store = ClusterStore(
        await _etcd_client_options(node.settings, manager, plan.tls, future_members)
    )
    resources.push_async_callback(store.close)
    options = plan.options
    node.etcd_address = options.member.client_url.removeprefix("http://")
    if options.ca is not None:
        client = files_of(options.ca.certificate.parent, "client")
        node.etcd_client_files = (options.ca.certificate, *client)
    node.peer_address = options.member.peer_url.partition("://")[2]
    health = ClusterHealth(store, manager)
    node.health = health
    node.cluster = manager.service
    node.cluster_metrics = ClusterMetrics(manager)
    group = await resources.enter_async_context(asyncio.TaskGroup())
    polling = group.create_task(health.run(), name="cluster-health")
    resources.callback(polling.cancel)
    returning = group.create_task(store.prefer_local_member(_READ), name="cluster-local-member")
    resources.callback(returning.cancel)
    following = group.create_task(store.follow_transfers(), name="cluster-leader-transfers")
    resources.callback(following.cancel)
    return store


async def _etcd_client_options(
    settings: Settings, manager: Manager, tls: ClientTls | None, future_members: Sequence[str]
) -> RemoteOptions:
    """Return all members as endpoints, this machine's first."""
    local = manager.context.options.local_url
    member_list = await manager.context.etcd.list_members(local)
    other_urls = {url for member in member_list.members for url in member.client_urls}
    other_urls.update(future_members)
    other_urls.discard(manager.context.options.member.client_url)
    config = settings.store
    credentials = None
    if config.username:
        credentials = Credentials(username=config.username, password=config.password)
    return RemoteOptions(
        endpoints=(local, *sorted(other_urls)),
        tls=TlsOptions(ca_file=tls.ca_file, cert_file=tls.cert_file, key_file=tls.key_file)
        if tls
        else None,
        credentials=credentials,
        request_timeout_s=config.request_timeout.seconds,
    )


def _reject_embedded_data(settings: Settings, directory: Path) -> None:
    log, _ = log_directories(settings, directory)
    if not has_log_segments(log):
        return
    raise StartFailure(
        f"the data directory {directory} has the data of an embedded store, which the backend "
        "cluster does not read",
        ExitCode.DATA_DIRECTORY_IN_USE,
        hint="start with store.backend embedded, and copy the data with `etcdctl snapshot save` "
        "and `etcdutl snapshot restore`, as `decube manual three-machines` describes",
    )


class ClusterHealth:
    """The result of the last probe of the cluster. `run` polls, so health checks never wait.

    The probe is a linearizable read. It fails without a quorum, also on a machine that is
    partitioned and does not know it yet.
    """

    def __init__(self, store: Store, manager: Manager, clock: Clock = _SYSTEM_CLOCK) -> None:
        self._store = store
        self._manager = manager
        self._clock = clock
        self._stopped = ""
        self._alarm = ""

    def stopped(self) -> str:
        """Return why the cluster is unavailable, or ""."""
        return self._stopped

    def alarm(self) -> str:
        """Return the name of the active etcd alarm, such as `NOSPACE`, or ""."""
        return self._alarm

    async def run(self) -> None:
        """Probe the cluster until cancelled."""
        while True:
            self._stopped = await self._probe_cluster()
            self._alarm = await self._poll_alarm()
            await self._clock.sleep(_INTERVAL_S)

    async def _probe_cluster(self) -> str:
        try:
            async with asyncio.timeout(_READ_TIMEOUT_S):
                await self._store.range(_READ)
        except TimeoutError:
            return self._failure_reason("the cluster has no majority that this server reaches")
        except DecubeError as error:
            return self._failure_reason(error.message)
        return ""

    def _failure_reason(self, fallback: str) -> str:
        """Return why the etcd cluster is down, according to its manager, or else `fallback`."""
        return self._manager.context.machines.metadata.reason or fallback

    async def _poll_alarm(self) -> str:
        """Read the alarm from the status, because etcd writes each list of alarms to its WAL."""
        try:
            async with asyncio.timeout(_READ_TIMEOUT_S):
                return "NOSPACE" if (await self._store.status()).is_full else ""
        except TimeoutError, DecubeError:
            return self._alarm
