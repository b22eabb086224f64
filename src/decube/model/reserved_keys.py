"""DeCube's reserved keys in the store, and the credentials of servers and of their owner.

Copies of a store omit the server secrets and the leader key, because each store has its own.
"""

from __future__ import annotations

import hmac
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from pathlib import Path

SECRET_KEY: Final = b"/decube/access/server-secret"
"""Protects all objects on the etcd port. It exists while access control is on."""
KUBERNETES_SECRET_KEY: Final = b"/decube/kubernetes/server-secret"
"""Guards the store, also while access control is off. It exists once the orchestrator has run."""
JOBS_SECRET_KEY: Final = b"/decube/jobs-server-secret"
"""Guards the store while it has jobs, their runs or executors."""
SECRETS_BY_STRENGTH: Final = (SECRET_KEY, KUBERNETES_SECRET_KEY, JOBS_SECRET_KEY)
"""The etcd port accepts only the first one that exists."""
SERVER_SECRETS: Final = frozenset(SECRETS_BY_STRENGTH)
SIGNING_KEYS_PREFIX: Final = b"/decube/access/signing-keys/"
"""The public keys that verify signed tokens."""
NAMESPACE_TRUST_PREFIX: Final = b"/decube/access/namespace-trust/"
"""The Namespaces that names stand for in Vault and in the subjects of tokens."""
SECRET_HEADER: Final = "decube-server-secret"  # noqa: S105 - a name
"""The gRPC metadata key with which a server presents the secret to an etcd port."""
OWNER_NAME: Final = "system:owner"
"""The user name of the owner of a server's data directory."""
OWNER_HEADER: Final = "decube-owner-token"
"""The gRPC metadata key with which a server's owner presents the token in `OWNER_TOKEN_FILE`."""
OWNER_TOKEN_FILE: Final = "etcd-token"  # noqa: S105 - a name
"""The file name in the data directory. Each start writes a new token."""
JOB_PREFIXES: Final = tuple(
    b"/decube/%s/" % kind
    for kind in (b"jobs", b"executors", b"runs", b"schedules", b"job-secrets", b"job-sources")
)
"""Without access control, the etcd port lets only administrators put keys with these prefixes."""
JOB_REMNANT_PREFIXES: Final = (
    b"/decube/finished-runs/",
    b"/decube/job-scripts/",
    b"/decube/shared-secrets/",
    b"/decube/triggers/",
)
"""Keys that outlast their job. A store stays guarded while it has them."""
JOBS_PAUSED_KEY: Final = b"/decube/jobs-paused"
"""Servers start no jobs. A migration's target has it from before the first job until the switch.

The migration's record cannot say that, because anonymous clients of a guarded store may write it.
"""
NAMESPACES_PREFIX: Final = b"/decube/kubernetes/core/namespaces/"
"""The orchestrator's namespaces: if such keys exist, the store is guarded."""
API_SERVERS_PREFIX: Final = b"/decube/kubernetes/servers/"
"""The address of each live server that runs the orchestrator."""
SERVER_RECORDS_PREFIX: Final = b"/decube/kubernetes/servers-info/"
"""What else each of these servers says about itself."""
IMAGES_PREFIX: Final = b"/decube/images/"
"""The records of the images that servers store."""
BACKUPS_PREFIX: Final = b"/decube/backups/"
"""The records and schedules of the backups of applications."""
BACKUP_COPIES_KEY: Final = b"/decube/backup-copies"
"""Says which nodes have copies of the backups and snapshots on the servers' disks."""
BACKUP_LOCATION_KEY: Final = b"/decube/backup-location/current"
"""The location of snapshots and backups with its credentials, encrypted."""
DEPLOYMENTS_PREFIX: Final = b"/decube/deployments/"
"""The running and the latest rollouts of applications."""
REVISION_DIGESTS_PREFIX: Final = b"/decube/revision-digests/"
"""The hashes of the revisions that each application has run."""
DRAINS_PREFIX: Final = b"/decube/drains/"
"""The running and the latest drains of nodes."""
FENCES_KEY: Final = b"/decube/kubernetes/fences"
"""Says which nodes may let singletons and the pods of replicated volumes reach the network."""
FAILOVERS_PREFIX: Final = b"/decube/failovers/"
"""The running and the latest failovers and switchovers of replicated volumes."""
MACHINE_PLAN_KEY: Final = b"/decube/machine-plan"
"""The current or latest plan that upgrades or reboots machines."""
RELEASES_FOLDER: Final = "releases"
"""The folder in a server's data directory with the files of that plan."""
LEADER_KEY: Final = b"/decube/leader"
"""The leader election key of a store that several servers share."""


class OwnerToken(NamedTuple):
    """The token that only the owner of the data directory can read, and its file."""

    file: Path
    token: str

    def __repr__(self) -> str:
        return f"OwnerToken({self.file})"

    def is_in(self, authorization: str) -> bool:
        """Return whether a header has this token, with or without `Bearer`."""
        scheme, _, token = authorization.strip().rpartition(" ")
        is_equal = hmac.compare_digest(token.encode(), self.token.encode())
        return is_equal and scheme.strip().lower() in ("", "bearer")
