"""A pod's hostname, `/etc/resolv.conf` and `/etc/hosts`."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

from decube.agent.dns.resolv_conf import HOST_RESOLV_CONF, read_resolv_conf
from decube.agent.references import PodConfigError
from decube.cri.types import DnsConfig
from decube.kube.docker import compose_networks
from decube.kube.metadata import labels_of, namespace_of

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.kube.api import Pod, PodDNSConfigOption

_HOSTNAME_LENGTH_MAX: Final = 63
_KERNEL_HOSTNAME_LENGTH_MAX: Final = 64
_SYSTEMD_STUBS: Final = frozenset({"127.0.0.53", "127.0.0.54"})
_SYSTEMD_RESOLV_CONF: Final = Path("/run/systemd/resolve/resolv.conf")
"""The upstream servers of systemd-resolved, whose loopback stub pods cannot reach."""
_HOSTS_FILE: Final = Path("/etc/hosts")
_HOSTS_HEADER: Final = """\
# Kubernetes-managed hosts file.
127.0.0.1\tlocalhost
::1\tlocalhost ip6-localhost ip6-loopback
fe00::0\tip6-localnet
fe00::0\tip6-mcastprefix
fe00::1\tip6-allnodes
fe00::2\tip6-allrouters
"""
_HOST_NETWORK_HOSTS_HEADER: Final = "# Kubernetes-managed hosts file (host network).\n"
_NAMESERVERS_MAX: Final = 3
_SEARCH_DOMAINS_MAX: Final = 32
_SEARCH_LINE_LENGTH_MAX: Final = 2048
_DOMAIN_LENGTH_MAX: Final = 253


def _pod_fqdn_and_hostname(pod: Pod, domain: str) -> list[str]:
    """Return `[FQDN, hostname]` for a pod, or only `[hostname]` if it has no FQDN."""
    metadata, spec = pod["metadata"], pod["spec"]
    if name := spec.get("hostnameOverride"):
        return [name]
    name = (spec.get("hostname") or metadata["name"])[:_HOSTNAME_LENGTH_MAX].rstrip("-.")
    if subdomain := spec.get("subdomain"):
        return [f"{name}.{subdomain}.{metadata['namespace']}.svc.{domain}", name]
    return [name]


def pod_hostname(pod: Pod, domain: str) -> str:
    """Return the hostname for a pod's UTS namespace, honoring `setHostnameAsFQDN`.

    Raises `PodConfigError`, like `GetNodenameForKernel`.
    """
    name = _pod_fqdn_and_hostname(pod, domain)[0 if pod["spec"].get("setHostnameAsFQDN") else -1]
    if len(name) > _KERNEL_HOSTNAME_LENGTH_MAX and not pod["spec"].get("hostNetwork"):
        raise PodConfigError(
            f"failed to construct FQDN from pod hostname and cluster domain, FQDN {name} is too "
            f"long ({_KERNEL_HOSTNAME_LENGTH_MAX} characters is the max, "
            f"{len(name)} characters requested)"
        )
    return name


def pod_dns_config(
    pod: Pod, cluster_dns: tuple[str, ...], domain: str, host: DnsConfig | None = None
) -> DnsConfig:
    """Apply a pod's `dnsPolicy` and `dnsConfig`, like the kubelet's `GetPodDNS`.

    `host` is the host's resolver configuration, by default the current one.
    """
    return _truncate_dns_config_to_limits(
        _untruncated_pod_dns_config(pod, cluster_dns, domain, host)
    )


def dns_limit_warnings(pod: Pod, cluster_dns: tuple[str, ...], domain: str) -> Iterator[str]:
    """Yield the kubelet's warnings if a pod has too many nameservers or search domains."""
    desired = _untruncated_pod_dns_config(pod, cluster_dns, domain, None)
    applied = _truncate_dns_config_to_limits(desired)
    if applied.servers != desired.servers:
        yield (
            "Nameserver limits were exceeded, some nameservers have been omitted, "
            f"the applied nameserver line is: {' '.join(applied.servers)}"
        )
    if applied.searches != desired.searches:
        yield (
            "Search Line limits were exceeded, some search paths have been omitted, "
            f"the applied search line is: {' '.join(applied.searches)}"
        )


def _untruncated_pod_dns_config(
    pod: Pod, cluster_dns: tuple[str, ...], domain: str, host: DnsConfig | None
) -> DnsConfig:
    spec = pod["spec"]
    policy, custom = spec.get("dnsPolicy", "ClusterFirst"), spec.get("dnsConfig", {})
    uses_cluster = policy == "ClusterFirstWithHostNet" or (
        policy == "ClusterFirst" and not spec.get("hostNetwork")
    )
    host = host or host_dns_config()
    if uses_cluster and cluster_dns:
        prefixes = (f"{namespace_of(pod)}.svc.", *_shared_network_prefixes(pod), "svc.", "")
        base = DnsConfig(
            servers=cluster_dns,
            searches=(*(f"{prefix}{domain}" for prefix in prefixes), *host.searches),
            options=("ndots:5",),
        )
    else:
        base = DnsConfig() if policy == "None" else host
    # Deduplicate options by name: glibc uses the last occurrence, and musl the first.
    options = (*base.options, *map(_format_resolver_option, custom.get("options", ())))
    return DnsConfig(
        servers=tuple(dict.fromkeys((*base.servers, *custom.get("nameservers", ())))),
        searches=tuple(dict.fromkeys((*base.searches, *custom.get("searches", ())))),
        options=tuple({option.partition(":")[0]: option for option in options}.values()),
    )


def _shared_network_prefixes(pod: Pod) -> list[str]:
    prefix = compose_networks.SHARED_NETWORK_PREFIX
    networks = sorted(key.removeprefix(prefix) for key in labels_of(pod) if key.startswith(prefix))
    return [f"{network}.{compose_networks.SHARED_DOMAIN}." for network in networks]


def _truncate_dns_config_to_limits(config: DnsConfig) -> DnsConfig:
    """Drop excess nameservers and search domains, like the kubelet's `formDNSConfigFitsLimits`."""
    first = config.searches[:_SEARCH_DOMAINS_MAX]
    searches = [domain for domain in first if len(domain) <= _DOMAIN_LENGTH_MAX]
    while len(" ".join(searches)) > _SEARCH_LINE_LENGTH_MAX:
        searches.pop()
    return replace(config, servers=config.servers[:_NAMESERVERS_MAX], searches=tuple(searches))


def host_dns_config(
    file: Path = HOST_RESOLV_CONF, systemd_file: Path = _SYSTEMD_RESOLV_CONF
) -> DnsConfig:
    """Return the host's resolver configuration, bypassing the stub of systemd-resolved."""
    config = _read_or_empty(file)
    if config.servers and _SYSTEMD_STUBS.issuperset(config.servers) and systemd_file.exists():
        return _read_or_empty(systemd_file)
    return config


def _read_or_empty(file: Path) -> DnsConfig:
    try:
        return read_resolv_conf(file)
    except OSError:
        return DnsConfig()


def _format_resolver_option(option: PodDNSConfigOption) -> str:
    return f"{option['name']}:{option['value']}" if option.get("value") else option["name"]


def pod_etc_hosts_content(pod: Pod, domain: str) -> str:
    """Return a pod's `/etc/hosts`: the host's file or the pod's own IPs, then `hostAliases`."""
    spec, header = pod["spec"], _HOSTS_HEADER
    entries = [(alias["ip"], *alias.get("hostnames", ())) for alias in spec.get("hostAliases", ())]
    if entries:
        entries.insert(0, ("\n# Entries added by HostAliases.",))
    status = pod.get("status", {})
    if gateways := compose_networks.names_in(pod, compose_networks.HOST_GATEWAY):
        entries[:0] = [(address["ip"], *gateways) for address in status.get("hostIPs", ())]
    if not spec.get("hostNetwork"):
        own = compose_networks.names_in(pod, compose_networks.NAMES)
        names = dict.fromkeys((*_pod_fqdn_and_hostname(pod, domain), *own))
        entries[:0] = [(address["ip"], *names) for address in status.get("podIPs", ())]
    elif _HOSTS_FILE.exists():
        header = _HOST_NETWORK_HOSTS_HEADER + _HOSTS_FILE.read_text("utf-8", "replace") + "\n"
    return header + "".join("\t".join(entry) + "\n" for entry in entries)
