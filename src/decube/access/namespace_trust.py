"""Keeps a namespace from what other systems grant to an earlier one with its name.

Paths in Vault and the subjects of tokens have a namespace's name, and not its uid. So a row says
which Namespace a name stands for outside of the cluster:

    /decube/access/namespace-trust/shop    "5b0c…"

The first use of the name writes it, and so does the deletion of a team, whose path may have secrets
that no job has read. Other namespaces leave no row. A successor gets the name only by an
annotation, which no role in the namespace can set.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec

from decube.kit.errors import Corrupt, Denied
from decube.model.names import TEAM_LABEL
from decube.model.reserved_keys import NAMESPACE_TRUST_PREFIX, NAMESPACES_PREFIX
from decube.store.table import Table
from decube.store.types import KeyRange, RangeRequest

if TYPE_CHECKING:
    from decube.store.protocol import Store

INHERIT_ANNOTATION: Final = "decube.io/inherit-trust"
TRUSTED_UIDS: Final = Table(NAMESPACE_TRUST_PREFIX, str, "trusted namespaces", beyond_quota=True)


class _Metadata(msgspec.Struct):
    uid: str = ""
    labels: dict[str, str] = {}
    annotations: dict[str, str] = {}


class _Namespace(msgspec.Struct):
    metadata: _Metadata


class NamespaceTrust:
    """Decides whether a namespace may use its name outside. Errors of the store propagate."""

    def __init__(self, store: Store) -> None:
        self._store = store

    async def require(self, namespace: str, *, only_of_teams: bool = False) -> None:
        """Raise `Denied` if the name is that of an earlier Namespace, and else keep it for this."""
        metadata = await self._read(namespace)
        if metadata is None or (only_of_teams and TEAM_LABEL not in metadata.labels):
            return
        if await self._claim(namespace, metadata) != metadata.uid:
            raise Denied(
                f"an earlier namespace had the name {namespace}, and its paths in Vault and the "
                "trust of other services may remain: once they are removed, or meant for this "
                f"one, an administrator runs `kubectl annotate namespace {namespace} "
                f"{INHERIT_ANNOTATION}=true`"
            )

    async def note_deletion(self, namespace: str) -> None:
        """Keep the name of a team that is being deleted from its successors."""
        metadata = await self._read(namespace)
        if metadata is not None and TEAM_LABEL in metadata.labels:
            await TRUSTED_UIDS.row(namespace).create(self._store, metadata.uid)

    async def _claim(self, namespace: str, metadata: _Metadata) -> str:
        """Return the uid that has the name, which is this one's if it was free or is inherited."""
        inherits = metadata.annotations.get(INHERIT_ANNOTATION) == "true"

        def holder(stored: str) -> str:
            return metadata.uid if inherits or not stored else stored

        row = TRUSTED_UIDS.row(namespace)
        return await row.update(self._store, holder, default="", repairs=inherits)

    async def _read(self, namespace: str) -> _Metadata | None:
        """Return None for global jobs, and on a server without the orchestrator."""
        if not namespace:
            return None
        keys = KeyRange(NAMESPACES_PREFIX + namespace.encode())
        rows = (await self._store.range(RangeRequest(range=keys))).kvs
        try:
            return msgspec.json.decode(rows[0].value, type=_Namespace).metadata if rows else None
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            raise Corrupt(f"the namespace {namespace} cannot be read: {error}") from error
