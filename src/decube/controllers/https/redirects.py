"""Finds the redirects between domains that Ingresses ask for, and the reasons against some."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from decube.controllers.https import requests
from decube.controllers.https.room import oldest_first
from decube.kube.kinds import INGRESSES
from decube.kube.metadata import namespace_of
from decube.model.addons import sites

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from decube.controllers.runtime.snapshot import CachedObject, CacheSnapshot
    from decube.kube.api import Ingress

_MARK: Final = b"decube.io/redirect-"


class Redirect(NamedTuple):
    """Sends all requests for `hosts` to the same path at `target`, unless it has a `denial`."""

    ingress: Ingress
    hosts: list[str]
    target: str
    denial: str


def mentions_redirect(ingress: CachedObject | None) -> bool:
    """Return whether an Ingress may have a redirect or its denial, without decoding it."""
    return ingress is not None and ingress.raw_json_contains(_MARK)


def review_redirects(snapshot: CacheSnapshot) -> Iterator[Redirect]:
    """Yield the redirects of all Ingresses. Of two that contradict each other, the older wins."""
    cached = filter(mentions_redirect, snapshot.list_undecoded_objects(INGRESSES))
    ingresses, targets = oldest_first(ingress.decode() for ingress in cached), dict[str, str]()
    teams = requests.hosts_of_teams(snapshot) if ingresses else {}
    for ingress in ingresses:
        if (target := sites.redirect_target_of(ingress)) is None:
            yield Redirect(ingress, [], "", "")  # Its earlier denial is over.
            continue
        hosts, denial = sites.redirected_hosts(ingress), sites.find_violation(ingress)
        if not denial and (host := requests.find_foreign_host(hosts, namespace_of(ingress), teams)):
            denial = f"{host} is not a host of this namespace"
        if not (denial := denial or _find_contradiction(hosts, target, targets)):
            targets |= dict.fromkeys(hosts, target)
        yield Redirect(ingress, hosts, target, denial)


def _find_contradiction(hosts: list[str], target: str, targets: Mapping[str, str]) -> str:
    for host in hosts:
        if targets.get(host, target) != target:
            return f"an older Ingress redirects {host} elsewhere"
    # Browsers remember a permanent redirect, so a loop would outlast its repair.
    while target in targets:
        if (target := targets[target]) in hosts:
            return f"an older Ingress redirects back to {target}"
    return ""
