"""Knows whether somebody has saved the current cluster secret, and hands it out for that.

`decube cluster-secret save` on a server needs no running one, so it leaves a note in the data
directory. The server copies that into the store, where the other servers see it.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.keyring.row import secret_id
from decube.keyring.sources import read_saved_id
from decube.kit.clock import SystemClock
from decube.kit.errors import Conflict, DecubeError
from decube.model.locations import ClusterSecrets
from decube.model.problems import Problem
from decube.store.row_format import RAW
from decube.store.table import Table

if TYPE_CHECKING:
    from decube.keyring.service import Keyring
    from decube.server_state import NodeState
    from decube.store.protocol import Store

_SAVED: Final = Table(b"/decube/saved-secrets/", RAW, "saved secrets")
_POLL_S: Final = 10.0


class SavedSecret:
    """The state of the current secret. All methods raise `DecubeError`."""

    def __init__(self, node: NodeState, store: Store, keyring: Keyring) -> None:
        self._node, self._store, self._keyring = node, store, keyring

    @property
    def id(self) -> str:
        """The id of the current secret."""
        return secret_id(self._keyring.cluster_secret)

    async def run(self) -> None:
        """Store each new note until cancelled, so that the leader's alert ends too."""
        stored, directory = "", self._keyring.sources.data_directory
        while True:
            noted = await asyncio.to_thread(read_saved_id, directory)
            if noted not in ("", stored) and noted == self.id:
                with suppress(DecubeError):  # The store's failure has its own reports.
                    await self.confirm(noted)
                    stored = noted
            await SystemClock().sleep(_POLL_S)

    def export(self) -> ClusterSecrets:
        """Return the current secret, and the earlier ones that this server has."""
        listed = self._keyring.sources.read().secrets
        secrets = tuple(dict.fromkeys((self._keyring.cluster_secret, *listed)))
        return ClusterSecrets(secrets=secrets, ids=tuple(map(secret_id, secrets)))

    async def confirm(self, saved_id: str) -> None:
        """Note that the secret with an id is saved."""
        if saved_id != self.id:
            raise Conflict(f"the cluster secret is now {self.id}: save it again")
        await _SAVED.row(saved_id).create(self._store, b"{}")

    async def is_saved(self) -> bool:
        """Return whether it is saved, or comes from a setting and so from the user's own copy."""
        sources, current = self._keyring.sources, self.id
        if sources.is_configured and self._node.servers is None:
            return True
        if await _SAVED.row(current).exists(self._store):
            return True
        return await asyncio.to_thread(read_saved_id, sources.data_directory) == current

    async def find_problems(self) -> list[Problem]:
        """Return a problem if copies that outlast this machine depend on an unsaved secret."""
        node = self._node
        if not (node.location.url or node.has_default_backups()) or await self.is_saved():
            return []
        problem = Problem(
            kind="ClusterSecret",
            resource="snapshots",
            name=self.id,
            severity="warning",
            reason="SecretNotSaved",
            message="the cluster secret has not been saved: if the servers are lost, no snapshot "
            "or backup can be restored",
            next_step="run `decube cluster-secret save FILE`, and keep it with your passwords",
        )
        return [problem]
