"""The keys with the secrets by which the servers of an embedded store know each other.

Copies of a store leave them out, because each store has its own.
"""

from __future__ import annotations

from typing import Final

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
SECRET_HEADER: Final = "decube-server-secret"  # noqa: S105 - a name
"""The metadata with which a server shows the secret on an etcd port."""
OWNER_HEADER: Final = "decube-owner-token"
"""The metadata with which the owner of a server shows the token in `OWNER_TOKEN_FILE` there."""
OWNER_TOKEN_FILE: Final = "etcd-token"  # noqa: S105 - a name
"""In the data directory. Each start writes a new one."""
