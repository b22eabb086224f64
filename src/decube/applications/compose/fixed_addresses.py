"""Rejects a project that relies on addresses of its own choice, because the cluster assigns them.

An address that only `networks` states does no harm: the services then use their names.
"""

from __future__ import annotations

import json
import re
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.applications.compose.inputs import Inputs
    from decube.applications.compose.project import Findings, Project

_DRIVERS_OF_THE_LAN: Final = ("macvlan", "ipvlan")
_TEXT_KEYS: Final = ("environment", "command", "entrypoint", "healthcheck", "dns", "extra_hosts")
_ADDRESS_KEYS: Final = ("ipv4_address", "ipv6_address")


def check_fixed_addresses(inputs: Inputs, findings: Findings) -> None:
    """Record each address at which something would look for a service in vain."""
    project = inputs.project
    for service in project.services:
        for name, attachment in (service.model.get("networks") or {}).items():
            network = project.definition("networks", name)
            if network.get("driver") in _DRIVERS_OF_THE_LAN:
                text = f"{service.key} would get no address of your LAN"
                advice = "use `ports`, or `network_mode: host`"
                findings.error(f"networks.{name}.driver", f"{text}: {advice}")
            elif network.get("external"):
                for key in filter((attachment or {}).get, _ADDRESS_KEYS):
                    text = "the cluster assigns addresses: remove it, and let clients use"
                    path = service.path(f"networks.{name}.{key}")
                    findings.error(path, f"{text} the name {service.key}, or `ports`")
    addresses = list(_stated_addresses(project))
    texts = dict(_texts(inputs)) if addresses else {}
    for key, address, advice in addresses:
        pattern = re.compile(rf"(?<![\w.]){re.escape(address)}(?!\w)")
        if user := next((name for name, text in texts.items() if pattern.search(text)), None):
            text = f"{user} relies on {address}, but the cluster assigns addresses"
            findings.error(key, f"{text}: {advice}")


def _stated_addresses(project: Project) -> Iterator[tuple[str, str, str]]:
    """Yield the key of each address or subnet, its text, and what to use instead."""
    for service in project.services:
        for name, attachment in (service.model.get("networks") or {}).items():
            for key in filter((attachment or {}).get, _ADDRESS_KEYS):
                path = service.path(f"networks.{name}.{key}")
                yield path, attachment[key], f"use the name {service.key}"
    for name in project.model.get("networks") or ():
        for pool in (project.definition("networks", name).get("ipam") or {}).get("config") or ():
            if subnet := pool.get("subnet"):
                yield f"networks.{name}.ipam", subnet, "use the cluster's range for pods"
            if gateway := pool.get("gateway"):
                yield f"networks.{name}.ipam", gateway, "use `host-gateway` in `extra_hosts`"


def _texts(inputs: Inputs) -> Iterator[tuple[str, str]]:
    """Yield all that can tell a service an address, each with its key or its file."""
    project = inputs.project
    for service in project.services:
        for key in _TEXT_KEYS:
            # JSON would write a newline before an address as a letter.
            yield service.path(key), json.dumps(service.model.get(key)).replace("\\n", " ")
    for name, definition in (project.model.get("configs") or {}).items():
        yield f"configs.{name}", definition.get("content", "")
    for source, local in inputs.local_paths.items():
        for path, file in local.files.items():
            yield f"{source}/{path}".removesuffix("/"), file.content.decode(errors="replace")
