"""Decides what a command makes of this machine: its name, address, roles and programs."""

from __future__ import annotations

import sysconfig
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Final

from decube.agent.node_name import determine_node_name
from decube.installation.layout import UNITS, Installation
from decube.installation.releases import current_release, release_directory
from decube.installation.runtime import choose_containerd
from decube.installation.server_list import read_server_state
from decube.kit.errors import Conflict, Invalid
from decube.kit.net.addresses import Address, parse_address, read_public_ips
from decube.kit.net.local_addresses import is_own_host, own_addresses
from decube.kit.release import running_release
from decube.kube.validation.formats import subdomain
from decube.model.joining import Server

if TYPE_CHECKING:
    from decube.installation.layout import Layout, Role
    from decube.installation.release_keys import Keys
    from decube.installation.runtime import ContainerdChoice

_NAME_LENGTH_MAX: Final = 63
"""A node's name is also the value of a label."""


@dataclass(frozen=True, kw_only=True)
class Identity:
    """The options that describe a machine. An empty one keeps its value, or has its default."""

    name: str = ""
    host: str = ""
    public_ip: str = ""
    containerd: ContainerdChoice | None = None
    release_keys: Keys = ()
    trusted_keys: Keys | None = None
    """Those of `--trust-key`, which turns the updater on."""


def describe_installation(
    layout: Layout, role: Role, identity: Identity, default_host: str
) -> Installation:
    """Return the installation that has a role, besides those that the machine has.

    Raises `Invalid`, and `Conflict` if the machine has another name or other programs.
    """
    existing = layout.read_installation()
    state = read_server_state(layout.server_data) if role == "server" else None
    node_name = determine_node_name(layout.agent_kubeconfig, layout.agent_data)
    own = state.own if state else Server(node_name, default_host)
    known = existing or Installation(name=own.name, host=own.host, roles=())
    name, host = (
        _validate_name(identity.name or known.name),
        _parse_host(identity.host or known.host),
    )
    command = "" if running_release() else str(Path(sysconfig.get_path("scripts"), "decube"))
    if existing:
        _reject_other_programs(layout, existing, command)
        if name != existing.name:
            raise Conflict(
                f"this machine is installed as {existing.name}",
                hint="leave out --name; to rename the machine, run `decube uninstall` first",
            )
    if state and len(state.server_list.servers) > 1 and own.name != name:
        raise Conflict(
            f"the other servers know this one as {own.name}",
            hint="leave out --name; to change it, `decube uninstall --purge` and join",
        )
    roles = tuple(other for other in UNITS if role in ("server", other) or other in known.roles)
    return Installation(
        name=name,
        host=host,
        roles=roles,
        command=command,
        joined=known.joined,
        node_ip=host if host in own_addresses() else "",
        public_ip=_choose_public_ip(identity, known, host),
        rest_urls=known.rest_urls,
        containerd=_choose_containerd(layout, known, roles, identity.containerd),
    )


def _choose_containerd(
    layout: Layout, known: Installation, roles: tuple[Role, ...], choice: ContainerdChoice | None
) -> str:
    if "node" not in roles:
        if choice:
            raise Invalid("--containerd is only for servers and nodes", field="containerd")
        return ""
    if "node" not in known.roles:
        return choose_containerd(layout, choice)
    if choice and choice != (current := "own" if known.containerd else "machine"):
        raise Conflict(
            f"this node is installed with --containerd {current}",
            hint="leave out --containerd; to change it, drain the node and run `decube uninstall`",
        )
    return known.containerd


def _reject_other_programs(layout: Layout, existing: Installation, command: str) -> None:
    release, current = running_release(), current_release(layout)
    if command != existing.command:
        raise Conflict(
            f"this machine is installed with {layout.program(existing)}",
            hint="use that program, or run `decube uninstall` first, which keeps the data",
        )
    if release and current and release_directory(layout, release).name != current.name:
        raise Conflict(
            f"this machine runs another release, {current.name}",
            hint=f"`decube upgrade {release}` replaces it; {layout.command} is the installed one",
        )


def _validate_name(name: str) -> str:
    if subdomain(name) or len(name) > _NAME_LENGTH_MAX:
        raise Invalid(
            f'"{name}" cannot be the name of a machine',
            field="name",
            hint=f"give --name with up to {_NAME_LENGTH_MAX} lower-case letters, digits, - and .",
        )
    return name


def _parse_host(host: str) -> str:
    try:
        address = parse_address(str(Address(host.strip("[]"), 1)))
    except ValueError:
        address = None
    if address is None or address.is_any:
        raise Invalid(
            f'--host "{host}" is not the address of a machine',
            field="host",
            hint="give one IP address or DNS name, without a port, such as 10.0.0.5",
        )
    return address.host.lower()


def _choose_public_ip(identity: Identity, known: Installation, host: str) -> str:
    """Return `--public-ip`, or the last one, or a new `--host` that a router must translate."""
    text = identity.public_ip
    if not text and identity.host and known.public_ip in ("", known.host):
        with suppress(ValueError):  # It is a name, or loopback.
            text = read_public_ips(host)
        return "" if text and is_own_host(text) else text
    text = text or known.public_ip
    try:
        return "" if text.lower() == "none" else read_public_ips(text)
    except ValueError as error:
        raise Invalid(f"--public-ip: {error}", field="public_ip") from error
