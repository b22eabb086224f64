"""Puts the copy of a cluster into a store in bulk, with its uids, owners and statuses.

No admission runs. Objects of another Kubernetes lose the fields that DeCube does not know and get
its defaults, as the manifests will, so that applying what is there changes nothing.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, cast

import msgspec

from decube.kube import kinds
from decube.kube.errors import StatusError
from decube.kube.metadata import controller_of, key_of
from decube.registry.cache.catalogue import KindCatalogue
from decube.registry.decoding import decode_request_object
from decube.registry.options import WriteOptions
from decube.registry.reservations import RESERVING_KINDS, plan_ip_and_port_reservations
from decube.registry.storage.rows import encode_for_storage
from decube.registry.strategies.lookup import strategy_for_kind
from decube.store.types import Put

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import Object
    from decube.plans.sandbox.memory_store import MemoryStore
    from decube.store.protocol import Store


class ClusterLoader:
    """Loads the built-in kinds first, and custom resources once their definitions are served."""

    def __init__(self, store: MemoryStore, *, is_foreign: bool) -> None:
        self.skipped: Counter[tuple[str, str]] = Counter()
        """The number of objects that were left out, by group and kind."""
        self._store = store
        self._is_foreign = is_foreign
        self._custom: list[bytes] = []

    def load_built_in(self, lines: Iterable[bytes]) -> None:
        """Load objects from their JSON, and keep those of other kinds for `load_custom`."""
        self._store.load(self._rows(lines, KindCatalogue(), self._custom))

    def load_custom(self, catalogue: KindCatalogue) -> None:
        """Load the other objects."""
        self._store.load(self._rows(self._custom, catalogue, None))
        self._custom = []

    async def reserve_addresses(self) -> None:
        """Reserve the cluster IPs, node ports and pod CIDRs that the objects have."""
        rows: list[tuple[bytes, bytes]] = []
        for kind in RESERVING_KINDS:
            for row in self._store.rows_under(kind.key_prefix.encode()):
                obj = msgspec.json.decode(row.value)
                extra = await plan_ip_and_port_reservations(
                    cast("Store", self._store), kind, obj, None
                )
                rows += ((put.key, put.value) for put in extra.writes if isinstance(put, Put))
        self._store.load(row for row in rows if self._store.get(row[0]) is None)

    def _rows(
        self, lines: Iterable[bytes], catalogue: KindCatalogue, postponed: list[bytes] | None
    ) -> Iterator[tuple[bytes, bytes]]:
        for line in lines:
            obj = msgspec.json.decode(line)
            api_version, name = obj["apiVersion"], obj["kind"]
            group = api_version.rpartition("/")[0]
            kind = catalogue.resolve_group_version_kind(api_version, name)
            if kind is None and postponed is not None:
                postponed.append(line)
                continue
            kind = kind or catalogue.resolve_group_kind(group, name)
            if kind is None or (prepared := self._prepare(kind, obj)) is None:
                self.skipped[group, name] += 1
            else:
                yield kind.key(*key_of(prepared)), encode_for_storage(kind, prepared)

    def _prepare(self, kind: ResourceKind, obj: Object) -> Object | None:
        if kind is kinds.PODS and controller_of(obj):
            obj["metadata"].pop("managedFields", None)  # Half of its size, and nobody applies it.
        if not self._is_foreign or kind.custom is not None:
            return obj
        obj["apiVersion"] = kind.api_version
        try:
            known = decode_request_object(kind, obj, WriteOptions(validation="Ignore"))
        except StatusError:
            return None
        if kind is not kinds.PODS:
            strategy_for_kind(kind).set_defaults(known)
        return known
