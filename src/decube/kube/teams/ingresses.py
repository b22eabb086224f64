"""Keeps the Ingresses of a team within its host names, and those of other namespaces out of them.

A team's `*.example.com` stands for all names below that domain. An Ingress's matches one label.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from decube.kube.metadata import annotations_of, namespace_of
from decube.model.addons import sites

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from decube.kube.api import HTTPIngressPath, Ingress
    from decube.kube.teams.policy import Team

_UNSAFE_IN_PATH: Final = re.compile(r"""[`"';\s\x00-\x1f]""")
"""Controllers copy a path into their own rules, where these characters can end it."""
_CONTROLLER_DOMAIN: Final = re.compile(
    r"ingress|nginx|haproxy|traefik|konghq|projectcontour|apisix|zalando|external-dns|cert-manager"
)
_HARMLESS_ANNOTATIONS: Final = frozenset({
    "affinity", "backend-protocol", "cluster-issuer", "duration", "enable-cors",
    "force-ssl-redirect", "issuer", "issuer-group", "issuer-kind", "proxy-body-size",
    "proxy-connect-timeout", "proxy-read-timeout", "proxy-send-timeout", "renew-before",
    "router.entrypoints", "router.priority", "router.tls", "ssl-redirect", "use-regex",
    "whitelist-source-range",
})  # fmt: skip
"""Others can add hosts, replace the matcher of a rule, or use objects of other namespaces."""


def covers_host(patterns: Iterable[str], host: str) -> bool:
    """Return whether a name, or all names of a wildcard, are among a team's."""
    return any(
        host == pattern or (pattern.startswith("*.") and host.endswith(pattern[1:]))
        for pattern in patterns
    )


def find_ingress_violations(ingress: Ingress, team: Team) -> Iterator[str]:
    """Yield the ways in which a team's Ingress could get the requests of others."""
    spec = ingress["spec"]
    if "defaultBackend" in spec:
        yield "a defaultBackend gets the requests for all hosts"
    if has_rule_without_host(ingress):
        yield "each rule needs a host"
    if not all(tls.get("hosts") for tls in spec.get("tls", ())):
        yield "each entry of tls needs hosts"
    for host in hosts_of_ingress(ingress):
        if not covers_host(team.hosts, host):
            yield f'the host "{host}" is not among its hosts ({", ".join(team.hosts) or "none"})'
    if any(_UNSAFE_IN_PATH.search(path.get("path", "")) for path in _paths(ingress)):
        yield "a path must not contain quotes, backticks, semicolons or spaces"
    own_password = sites.MIDDLEWARES_ANNOTATION, f"{sites.middleware_name(ingress)}@file"
    for key, value in annotations_of(ingress).items():
        domain, _, name = key.rpartition("/")
        is_allowed = name in _HARMLESS_ANNOTATIONS or key in team.ingress_annotations
        if (
            _CONTROLLER_DOMAIN.search(domain.lower())
            and not is_allowed
            and (key, value) != own_password
        ):
            yield f'the annotation "{key}" is not allowed'


def find_taken_host(ingress: Ingress, patterns: Iterable[str]) -> str:
    """Return a host with which an Ingress of another namespace takes a team's; "" if none.

    In Traefik, a wildcard rule wins over the names that it matches. A certificate does not.
    """
    patterns = tuple(patterns)
    wildcards = {f"*.{pattern.partition('.')[2]}" for pattern in patterns}
    routed = (rule.get("host", "") for rule in ingress["spec"].get("rules", ()))
    covered = (host for host in hosts_of_ingress(ingress) if covers_host(patterns, host))
    return next(covered, "") or next(filter(wildcards.__contains__, routed), "")


def has_rule_without_host(ingress: Ingress) -> bool:
    """Return whether an Ingress has a rule for the requests of all hosts."""
    return not all(rule.get("host") for rule in ingress["spec"].get("rules", ()))


def qualified_backend_names(ingress: Ingress) -> set[tuple[str, str]]:
    """Return the Services and Secrets of an Ingress by the names under which Traefik keeps them.

    It joins namespace and name with a dash, so `shop/prod-web` would replace `shop-prod/web`.
    """
    backends = (path["backend"].get("service") for path in _paths(ingress))
    names = [
        ("Service", f"{service['name']}-{service['port'].get('name') or service['port']['number']}")
        for service in filter(None, backends)
    ]
    names += [("Secret", tls.get("secretName", "")) for tls in ingress["spec"].get("tls", ())]
    return {(kind, dashed_name(f"{namespace_of(ingress)}-{name}")) for kind, name in names if name}


def dashed_name(name: str) -> str:
    """Return a name with single dashes between its words, like Traefik's `Normalize`."""
    return re.sub(r"[^a-z0-9]+", "-", name)


def hosts_of_ingress(ingress: Ingress) -> Iterable[str]:
    """Return the hosts of an Ingress's rules and certificates."""
    spec = ingress["spec"]
    routed = [rule.get("host", "") for rule in spec.get("rules", ())]
    certified = [host for tls in spec.get("tls", ()) for host in tls.get("hosts") or ()]
    return filter(None, dict.fromkeys((*routed, *certified)))


def names_and_wildcards(hosts: Iterable[str]) -> set[str]:
    """Return the names with which a certificate is valid for one of these hosts."""
    return {name for host in hosts for name in (host, f"*.{host.partition('.')[2]}")}


def _paths(ingress: Ingress) -> Iterator[HTTPIngressPath]:
    for rule in ingress["spec"].get("rules", ()):
        if "http" in rule:
            yield from rule["http"].get("paths") or ()
