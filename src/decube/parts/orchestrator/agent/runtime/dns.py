"""The name of a pod, and how it resolves others."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from decube.containers.types import DnsConfig

if TYPE_CHECKING:
    from decube.parts.orchestrator.model.metadata import Object

_LABEL_MAX: Final = 63
_RESOLVER: Final = Path("/etc/resolv.conf")
_SYSTEMD_SERVER: Final = "127.0.0.53"
_SYSTEMD_RESOLVER: Final = Path("/run/systemd/resolve/resolv.conf")
"""The servers that systemd asks. Pods do not reach its own."""
_OF_MACHINE: Final = Path("/etc/hosts")
_START: Final = """\
# managed by the agent of this node
127.0.0.1\tlocalhost
::1\tlocalhost ip6-localhost ip6-loopback
"""


def own_names(pod: Object, domain: str) -> list[str]:
    """Return the names of a pod, the longest first."""
    metadata, spec = pod["metadata"], pod["spec"]
    if name := spec.get("hostnameOverride"):
        return [name]
    name = (spec.get("hostname") or metadata["name"])[:_LABEL_MAX].rstrip("-.")
    if subdomain := spec.get("subdomain"):
        return [f"{name}.{subdomain}.{metadata['namespace']}.svc.{domain}", name]
    return [name]


def hostname_of(pod: Object, domain: str) -> str:
    """Return the name that the kernel has for a pod."""
    return own_names(pod, domain)[0 if pod["spec"].get("setHostnameAsFQDN") else -1]


def names_of(pod: Object, servers: tuple[str, ...], domain: str) -> DnsConfig:
    """Return how a pod resolves names. `servers` are those of the cluster."""
    spec = pod["spec"]
    policy, own = spec.get("dnsPolicy", "ClusterFirst"), spec.get("dnsConfig", {})
    uses_cluster = policy == "ClusterFirstWithHostNet" or (
        policy == "ClusterFirst" and not spec.get("hostNetwork")
    )
    if uses_cluster and servers:
        places = (f"{pod['metadata']['namespace']}.svc.", "svc.", "")
        base = DnsConfig(
            servers=servers,
            searches=tuple(f"{place}{domain}" for place in places),
            options=("ndots:5",),
        )
    else:
        base = DnsConfig() if policy == "None" else machine_names()
    # An option appears once: glibc takes the last one with a name, and musl the first.
    options = (*base.options, *map(_option, own.get("options", ())))
    return DnsConfig(
        servers=tuple(dict.fromkeys((*base.servers, *own.get("nameservers", ())))),
        searches=tuple(dict.fromkeys((*base.searches, *own.get("searches", ())))),
        options=tuple({one.partition(":")[0]: one for one in options}.values()),
    )


def machine_names(file: Path = _RESOLVER, of_systemd: Path = _SYSTEMD_RESOLVER) -> DnsConfig:
    """Return how this machine resolves names."""
    found = _read(file)
    if found.servers == (_SYSTEMD_SERVER,) and of_systemd.exists():
        return _read(of_systemd)
    return found


def _read(file: Path) -> DnsConfig:
    found: dict[str, list[str]] = {"nameserver": [], "search": [], "options": []}
    with suppress(OSError):
        for line in file.read_text("utf-8", "replace").splitlines():
            match line.partition("#")[0].split():
                case ["search", *values]:
                    found["search"] = values
                case [("nameserver" | "options") as kind, *values]:
                    found[kind] += values
    return DnsConfig(
        servers=tuple(found["nameserver"]),
        searches=tuple(found["search"]),
        options=tuple(found["options"]),
    )


def _option(option: Object) -> str:
    return f"{option['name']}:{option['value']}" if option.get("value") else str(option["name"])


def hosts_file(pod: Object, domain: str = "cluster.local") -> str:
    """Return the names of this machine, of the pod, and what its spec adds."""
    spec, start = pod["spec"], _START
    entries = [(one["ip"], *one.get("hostnames", ())) for one in spec.get("hostAliases", ())]
    if not spec.get("hostNetwork"):
        addresses = pod.get("status", {}).get("podIPs", ())
        entries[:0] = [(one["ip"], *own_names(pod, domain)) for one in addresses]
    elif _OF_MACHINE.exists():
        start = _OF_MACHINE.read_text("utf-8", "replace") + "\n"
    return start + "".join("\t".join(entry) + "\n" for entry in entries)
