"""Reserves the host of `decube https publish`, whose users send their tokens, for `kube-system`.

Its routes have Traefik's highest priority, so wildcards, rules without a host and Gateway routes
lose against them. What remains to reject is an equal priority, and a certificate with its key.
`teams.py` calls this, within its guard against concurrent claims of a host.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from decube.kube.errors import forbidden
from decube.kube.kinds import INGRESSES
from decube.kube.metadata import annotations_of, key_of, name_of, namespace_of
from decube.kube.teams.ingresses import hosts_of_ingress, names_and_wildcards
from decube.model import https
from decube.registry.storage.rows import decode_stored_object

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.kube.api import Ingress
    from decube.registry.cache.listers import ObjectLister

_LOWER_PRIORITY: Final = re.compile(r"-?[0-9]{0,18}")
"""Traefik reads other notations too, and keys in any case."""


def is_web_ingress(ingress: Ingress) -> bool:
    """Return whether an Ingress is the one that publishes the web page."""
    return key_of(ingress) == (https.NAMESPACE, https.WEB_INGRESS)


async def reject_rival(ingress: Ingress, listers: ObjectLister) -> None:
    """Reject an Ingress that competes with the published web page. Raises `StatusError`."""
    row = await listers.get_with_read_your_writes(INGRESSES, https.NAMESPACE, https.WEB_INGRESS)
    if row is None:
        return
    hosts = list(hosts_of_ingress(decode_stored_object(INGRESSES, row.value, 0)))
    if rivalry := _describe_rivalry(ingress, hosts):
        raise forbidden(INGRESSES, name_of(ingress), f"it {rivalry}")


async def require_no_rivals(web: Ingress, listers: ObjectLister) -> None:
    """Reject publishing at a host for which another Ingress competes. Raises `StatusError`."""
    hosts = list(hosts_of_ingress(web))
    for other in await listers.list_objects(INGRESSES):
        if rivalry := _describe_rivalry(other, hosts):
            name = f"{namespace_of(other)}/{name_of(other)}"
            reason = f"the Ingress {name} {rivalry}: change or delete it first"
            raise forbidden(INGRESSES, name_of(web), reason)


def _describe_rivalry(ingress: Ingress, hosts: Sequence[str]) -> str:
    if namespace_of(ingress) == https.NAMESPACE:
        return ""
    annotations = annotations_of(ingress)
    if host := next(filter(hosts.__contains__, hosts_of_ingress(ingress)), ""):
        return f'names "{host}", the host of DeCube\'s web page'
    if https.ISSUER_KEY in annotations:
        certified = {
            host for tls in ingress["spec"].get("tls", ()) for host in tls.get("hosts", ())
        }
        if shared := certified & names_and_wildcards(hosts):
            return f'requests a certificate for "{min(shared)}", which covers DeCube\'s web page'
    for key, value in annotations.items():
        is_priority = key.startswith("traefik.") and "priority" in key.lower()
        if is_priority and not _LOWER_PRIORITY.fullmatch(value):
            return f'could outrank DeCube\'s web page, since "{key}" is not a number below 10^18'
    return ""
