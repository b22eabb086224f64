"""Shares the room in one of Traefik's files among namespaces."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING

import msgspec

from decube.kube.metadata import key_of, namespace_of

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.kube.api import Ingress


def oldest_first(ingresses: Iterable[Ingress]) -> list[Ingress]:
    """Return Ingresses in the order in which they have claimed their hosts."""
    return sorted(ingresses, key=lambda i: (i["metadata"].get("creationTimestamp", ""), key_of(i)))


def split_by_room[T](
    entries: Iterable[tuple[Ingress, T]], bytes_max: int
) -> tuple[list[T], list[Ingress]]:
    """Return the entries that fit as JSON, and the Ingresses of the others.

    Those are the last ones of the namespaces that use the most, so none can crowd out another.
    """
    used, ranked = Counter[str](), []
    for ingress, entry in entries:
        size = len(msgspec.json.encode(entry))
        used[namespace_of(ingress)] += size
        ranked.append((used[namespace_of(ingress)], size, ingress, entry))
    fitting, left_out, free = [], [], bytes_max
    for _, size, ingress, entry in sorted(ranked, key=lambda item: item[0]):
        if (free := free - size) >= 0:
            fitting.append(entry)
        else:
            left_out.append(ingress)
    return fitting, left_out
