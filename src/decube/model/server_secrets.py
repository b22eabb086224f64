"""The keys with the secrets by which the servers of an embedded store know each other.

Copies of a store leave them out, because each store has its own.
"""

from __future__ import annotations

from typing import Final

SECRET_KEY: Final = b"/decube/access/server-secret"
"""Protects all objects on the etcd port. It exists while access control is on."""
KUBERNETES_SECRET_KEY: Final = b"/decube/kubernetes/server-secret"
"""Protects the Kubernetes API's objects there, also while access control is off."""
SERVER_SECRETS: Final = frozenset({SECRET_KEY, KUBERNETES_SECRET_KEY})
SIGNING_KEYS_PREFIX: Final = b"/decube/access/signing-keys/"
"""The public keys that verify signed tokens."""
SECRET_HEADER: Final = "decube-server-secret"  # noqa: S105 - a name
"""The metadata with which a server shows the secret on an etcd port."""
