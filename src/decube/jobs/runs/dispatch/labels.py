"""Decides which labels an executor has: those of its token, and those that it may claim."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.access.executor_labels import RESERVED_LABELS, reservation_key
from decube.jobs.protocol import ISOLATION_FEATURE
from decube.kit.errors import Denied
from decube.model.namespace_grants import (
    EVERYTHING,
    GRANT_PREFIX,
    grant_labels,
    served_namespaces,
    serves,
)
from decube.objects.cache import Cache
from decube.store.types import KeyRange

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Mapping

    from decube.access.users import ExecutorLabels
    from decube.store.protocol import Store


class LabelPolicy:
    """Watches the reserved labels. `is_enforced` is false while no token identifies an executor."""

    def __init__(self, store: Store) -> None:
        self.cache: Cache[None] = Cache(
            store, KeyRange.prefix(RESERVED_LABELS), view=lambda _: None
        )
        self.is_enforced: Callable[[], bool] = lambda: True

    def admitted(self, claimed: Mapping[str, str], granted: ExecutorLabels) -> dict[str, str]:
        """Return the granted labels, and the claimed ones that are not reserved.

        The labels that grant a namespace are always reserved. Without access control, all jobs are
        those of the server's owner, so an executor serves all unless it claims some.
        """
        if not self.is_enforced():
            labels = {**claimed, **dict(granted)}
            is_restricted = any(key.startswith(GRANT_PREFIX) for key in labels)
            return labels | grant_labels((), has_all=not is_restricted)
        free = (
            (key, value)
            for key, value in claimed.items()
            if not key.startswith(GRANT_PREFIX) and not self.cache.get(reservation_key(key, value))
        )
        return dict((*free, *granted))

    def grants_namespace(self, granted: ExecutorLabels, namespace: str) -> bool:
        """Return whether a token lets its executor serve a namespace, or with "" global jobs."""
        return serves(self.admitted({}, granted), namespace)

    def require_isolation(
        self, name: str, labels: Mapping[str, str], features: Collection[str]
    ) -> None:
        """Raise `Denied` if an executor would serve several teams that it cannot keep apart."""
        if ISOLATION_FEATURE in features or not self.is_enforced():
            return
        served = served_namespaces(labels)
        if len(served) > 1 or EVERYTHING in served:
            raise Denied(
                f"executor {name} cannot isolate namespaces from each other, but its token grants "
                f"{', '.join(served)}: give it a token for one namespace, or see "
                "`decube manual executors#shared-executors`"
            )

    def authorize(self, name: str, claimed: Mapping[str, str], granted: ExecutorLabels) -> None:
        """Raise `Denied` unless an executor gets all labels that it claims."""
        admitted = self.admitted(claimed, granted)
        for key, value in claimed.items():
            if key not in admitted:
                raise Denied(
                    f"executor {name} may not claim the label {key}={value}, which only a token "
                    "can grant: start it without, or with the token of `decube access tokens "
                    f"create --executor {name} --label {key}={value}`"
                )
            if admitted[key] != value:
                raise Denied(
                    f"executor {name} may not claim the label {key}={value}, because its token "
                    f"grants {key}={admitted[key]}: start it without"
                )
