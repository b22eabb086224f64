"""Looks up the ServiceAccounts as which the runs of jobs act."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.access.run_tokens import AccountState
from decube.kit.errors import Corrupt
from decube.kube.errors import StatusError
from decube.kube.kinds import SERVICE_ACCOUNTS
from decube.kube.metadata import is_terminating, uid_of
from decube.registry.storage.rows import decode_stored_object

if TYPE_CHECKING:
    from decube.apiserver.identity.cluster import ClusterIdentity
    from decube.apiserver.identity.revocations import TokenRevocationCache
    from decube.orchestrator.api_servers import PeerApiServerTracker
    from decube.registry.cache.listers import ObjectLister


class RunAccounts:
    """The orchestrator's `AccountSource`."""

    def __init__(
        self,
        listers: ObjectLister,
        revocations: TokenRevocationCache,
        servers: PeerApiServerTracker,
        identity: ClusterIdentity,
    ) -> None:
        self._identity = identity
        self.servers = servers.cached_running_servers
        self._listers = listers
        self._revocations = revocations

    @property
    def ca_pem(self) -> str:
        """The CAs that runs must trust."""
        return self._identity.ca_bundle

    async def find(self, namespace: str, name: str) -> AccountState | None:
        """Return a ServiceAccount; None if it is absent or being deleted. Raises `DecubeError`."""
        try:
            row = await self._listers.get_raw_from_cache_or_store(SERVICE_ACCOUNTS, namespace, name)
            if row is None:
                return None
            account = decode_stored_object(SERVICE_ACCOUNTS, row.value, row.mod_revision)
        except StatusError as error:
            raise Corrupt(f"ServiceAccount {namespace}/{name}: {error.message}") from error
        if is_terminating(account):
            return None
        return AccountState(uid_of(account), await self._revocations.revocation_cutoff_time_s(row))
