"""Checks a machine before an installation changes it. Nothing here changes the machine.

A check of something that the installation itself occupies, such as a port, is skipped once that
part is installed.
"""

from __future__ import annotations

import asyncio
import errno
import os
import shutil
import socket
import stat
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.agent import preflight
from decube.agent.network.overlaps import HostSubnet, find_cidr_overlaps, read_host_subnets
from decube.config.clusters import GOSSIP_PORT_OFFSET, PEER_PORT
from decube.config.store_addresses import store_addresses
from decube.cri.containerd_paths import MACHINE_PATHS, listener_pid
from decube.cri.managed_containerd import cni_plugin_directories
from decube.installation import systemd
from decube.installation.layout import CONTAINERD_UNIT, UNITS
from decube.installation.releases import release_directory
from decube.installation.units import is_written_by_decube
from decube.installation.upgrade.record import read_upgrade
from decube.kit.errors import Conflict, system_reason
from decube.kit.net.addresses import ALL_INTERFACES, Address
from decube.kit.net.local_addresses import is_own_host
from decube.kit.presence import path_exists
from decube.kit.release import running_release

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from decube.installation.configuration import ServerSettings
    from decube.installation.layout import Installation, Layout
    from decube.model.cluster_networks import ClusterNetworks

_GIB: Final = 1 << 30
_DATA_BYTES_MIN: Final = _GIB
_CONNECT_S_MAX: Final = 5.0
_AGENT_PORT: Final = 10250
_MEMBER_PORTS: Final = (PEER_PORT, PEER_PORT + GOSSIP_PORT_OFFSET)
"""Those of etcd's peers and of gossip, which a server needs when the cluster has grown."""
_HIDDEN_DIRECTORIES: Final = ("/home", "/root", "/run/user", "/tmp", "/var/tmp")  # noqa: S108
"""The server's unit hides these."""


class Finding(NamedTuple):
    """Something that prevents an installation, or only deserves a warning."""

    problem: str
    remedy: str
    is_warning: bool = False

    def __str__(self) -> str:
        return f"{self.problem}: {self.remedy}"


def reject_problems(findings: Iterable[Finding]) -> list[Finding]:
    """Return the warnings. Raises `Conflict` with all other findings, if there are any."""
    findings = list(findings)
    if problems := [finding for finding in findings if not finding.is_warning]:
        lines = "".join(f"\n  - {item.problem}\n    {item.remedy}" for item in problems)
        raise Conflict(f"this machine is not ready, so nothing was changed:{lines}")
    return findings


def check_machine(
    layout: Layout,
    installation: Installation,
    server: ServerSettings | None,
    networks: ClusterNetworks | None,
) -> Iterator[Finding]:
    """Check all that the roles of an installation need. `networks` is None if they are unknown."""
    yield from check_foreign_units(layout)
    if (upgrade := read_upgrade(layout)) and upgrade.outcome is None:
        yield Finding(
            f"the upgrade to {upgrade.target.id} has not finished",
            "`decube upgrade` without a file follows it to its end",
        )
    yield from _check_program(
        layout, installation, needs_etcd=not (server and server.uses_postgres)
    )
    yield from _check_disk(layout)
    if server:
        yield from _check_server(layout, installation, server)
    if "node" in installation.roles:
        yield from _check_runtime(layout, installation)
        if not path_exists(layout.units / UNITS["node"]):
            yield from check_port(Address(ALL_INTERFACES, _AGENT_PORT), "the agent", "")
            yield from check_networks(networks, read_host_subnets()) if networks else ()


def check_foreign_units(layout: Layout) -> Iterator[Finding]:
    """Find services that were set up by hand, under the names that an installation uses."""
    for unit in UNITS.values():
        file = layout.units / unit
        if path_exists(file) and not is_written_by_decube(file):
            yield Finding(
                f"{file} was written by hand",
                f"run `systemctl disable --now {unit}` and remove the file; the data stays",
            )


def check_port(address: Address, user: str, setting: str) -> Iterator[Finding]:
    """Check that a listener can have its address. `setting` is the key that changes it."""
    family = socket.AF_INET6 if ":" in address.host else socket.AF_INET
    try:
        with socket.socket(family) as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            probe.bind((address.host, address.port))
    except OSError as error:
        alternative = f"--set {setting}=:PORT chooses another"
        if error.errno != errno.EADDRINUSE:
            yield Finding(f"{user} cannot listen on {address}: {system_reason(error)}", alternative)
            return
        yield Finding(
            f"port {address.port}, which {user} needs, is in use",
            f"stop the program that `ss -ltnp 'sport = {address.port}'` shows"
            + (f"; {alternative}" if setting else ""),
        )


def check_networks(
    networks: ClusterNetworks, local_networks: Iterable[HostSubnet]
) -> Iterator[Finding]:
    """Compare the cluster's networks with those of the machine."""
    for local, overlap in find_cidr_overlaps(networks, local_networks).items():
        yield Finding(
            f"{local} overlaps {overlap}",
            "a new cluster takes others with --set orchestrator.pod_network=CIDR and "
            "--set orchestrator.service_network=CIDR",
            # Only the overlapping part of a network behind a router becomes unreachable.
            is_warning=not local.is_attached,
        )


def _check_program(
    layout: Layout, installation: Installation, *, needs_etcd: bool
) -> Iterator[Finding]:
    if not installation.command:
        if path_exists(layout.command) and not layout.command.is_symlink():
            yield Finding(f"{layout.command} is another installation's", "remove it")
        return
    program = Path(installation.command)
    remedy = "install a release, or the wheel into a venv such as /opt/decube/venv"
    if not os.access(program, os.X_OK):
        yield Finding(f"there is no program {program}", remedy)
    elif "server" in installation.roles:
        for path in (program, Path(sys.executable).resolve(), Path(__file__).resolve()):
            if _is_hidden_from_server(path) or not _is_public(path):
                yield Finding(f"the server's user cannot read {path}", remedy)
                break
        if needs_etcd and not (shutil.which("etcd") and shutil.which("etcdutl")):
            problem = "without etcd, this server cannot be one of three"
            yield Finding(problem, "put etcd and etcdutl 3.7 on PATH before", is_warning=True)


def _is_hidden_from_server(path: Path) -> bool:
    return any(map(path.is_relative_to, _HIDDEN_DIRECTORIES))


def _is_public(path: Path) -> bool:
    can_enter = all(parent.stat().st_mode & stat.S_IXOTH for parent in path.parents)
    return can_enter and bool(path.stat().st_mode & stat.S_IROTH)


def _check_disk(layout: Layout) -> Iterator[Finding]:
    needs = {layout.server_data: 0 if path_exists(layout.record) else _DATA_BYTES_MIN}
    if (release := running_release()) and not path_exists(release_directory(layout, release)):
        needs[layout.releases] = sum(file.lstat().st_size for file in release.rglob("*"))
    disks: dict[int, tuple[Path, int]] = {}
    for path, size in needs.items():
        existing = next(parent for parent in (path, *path.parents) if path_exists(parent))
        first, total = disks.get(existing.stat().st_dev, (existing, 0))
        disks[existing.stat().st_dev] = (first, total + size)
    for path, size in disks.values():
        if (free := shutil.disk_usage(path).free) < size:
            yield Finding(
                f"the disk of {path} has {free / _GIB:.1f} GiB free",
                f"free at least {size / _GIB:.1f} GiB, and more for images and volumes",
            )


def _check_server(
    layout: Layout, installation: Installation, server: ServerSettings
) -> Iterator[Finding]:
    if not is_own_host(installation.host):
        yield Finding(
            f"{installation.host} is not an address of this machine",
            "it must lead here, also from this machine; otherwise give another --host",
            is_warning=True,
        )
    for directory, key in server.outside_directories(layout).items():
        if not directory.is_absolute() or _is_hidden_from_server(directory):
            yield Finding(
                f"the server cannot write to {directory}, its {key}",
                f"use an absolute path outside of {', '.join(_HIDDEN_DIRECTORIES)}",
            )
    snapshot = server.settings.snapshot
    is_bucket = "://" in snapshot.location
    if is_bucket and not (snapshot.metadata_credentials or path_exists(layout.environment)):
        yield Finding(
            f"the server has no credentials for {snapshot.location}",
            f"write them to {layout.environment} with mode 0600, and run `decube install`",
            is_warning=True,
        )
    if server.uses_postgres:
        yield from check_database(list(store_addresses(server.settings)))
    if not systemd.status(UNITS["server"]).has_exited:
        return
    for key, address in server.listeners().items():
        yield from check_port(address, "the server", key)
    for port in () if server.uses_postgres else _MEMBER_PORTS:
        for finding in check_port(Address(ALL_INTERFACES, port), "one of three servers", ""):
            yield finding._replace(is_warning=True)


def check_database(addresses: Sequence[Address]) -> Iterator[Finding]:
    """Check that one host of PostgreSQL accepts connections. The server's start tests the login."""
    failures = []
    for address in addresses:
        try:
            socket.create_connection((address.host, address.port), _CONNECT_S_MAX).close()
        except OSError as error:
            failures.append(f"{address} ({system_reason(error)})")
        else:
            return
    if failures:
        yield Finding(
            f"cannot connect to PostgreSQL at {', '.join(failures)}",
            "start it, open its port to this machine, or correct store.url",
        )


def check_shared_containerd_paths(layout: Layout) -> Iterator[Finding]:
    """Find a containerd of the machine at the paths that an earlier release gave to DeCube's."""
    if layout.containerd_paths().socket != MACHINE_PATHS.socket:
        return
    has_unit = path_exists(layout.units / CONTAINERD_UNIT)
    is_taken = not has_unit and listener_pid(MACHINE_PATHS.socket) is not None
    if is_taken or (systemd.is_booted() and systemd.status("containerd.service").is_enabled):
        yield Finding(
            f"{layout.containerd_settings} has the socket and root of the machine's containerd",
            ("drain the node, run `decube uninstall`, " if has_unit else "")
            + "move that file away, and install or join again: DeCube's containerd then has its "
            "own paths, and pulls its images again",
        )


def _check_runtime(layout: Layout, installation: Installation) -> Iterator[Finding]:
    if installation.containerd:
        results = preflight.check_host_for_bundled_containerd(cni_plugin_directories())
        yield from check_shared_containerd_paths(layout)
    elif listener_pid(MACHINE_PATHS.socket) is not None:
        results = asyncio.run(preflight.check_runtime_config_and_host(MACHINE_PATHS.socket))
    else:
        yield Finding(
            f"there is no container runtime at {MACHINE_PATHS.socket}",
            "start containerd (apt-get install containerd), or use that of a release",
        )
        return
    for result in results:
        if not result.is_met:
            yield Finding(f"{result.name}: {result.finding}", result.remedy)
