"""Join tokens, with which new machines get their credentials: `ID.SECRET.HASH`.

`HASH` is the fingerprint of the CA certificate, so that an agent can verify the server from its
first request. A Secret in `kube-system` stores the hash of `SECRET`, the expiry and the role. The
role (node, executor or server) limits what a machine may join as. A server token allows every role,
because its holder obtains the cluster secret anyway. A token can grant labels to executors.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
import secrets
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Annotated, Final, NamedTuple

import msgspec
import structlog

from decube.access.users import User
from decube.apiserver.identity.cluster import ca_fingerprint_of
from decube.kube.errors import StatusError
from decube.kube.kinds import NODES, SECRETS
from decube.kube.metadata import Object, name_of, uid_of
from decube.kube.nodes import is_node_ready
from decube.model.joining import Role
from decube.model.timestamps import rfc3339
from decube.registry.options import DeleteOptions, WriteOptions

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.apiserver.identity.signers import NodeCertificateSigner
    from decube.kit.clock import Clock
    from decube.kube.api import Secret
    from decube.registry.cache.listers import ObjectLister
    from decube.registry.service import Registry

_NAMESPACE: Final = "kube-system"
_NAME_PREFIX: Final = "node-token-"
_SECRET_TYPE: Final = "decube.io/node-token"  # noqa: S105 - a type, not a secret
TTL_S_MAX: Final = 7 * 24 * 3600
_log = structlog.get_logger("decube.kubernetes")


class _StoredJoinToken(msgspec.Struct):
    """A join token as stored in its Secret: the hash, expiry, allowed node name and role.

    `labels` are `KEY=VALUE`, separated by spaces. `ca` names the CA that issued to clients when it
    was created, and is empty for the cluster's first one.
    """

    hash: str
    expires: Annotated[datetime, msgspec.Meta(tz=True)]
    node: str
    role: Role = "node"
    labels: str = ""
    ca: str = ""


class JoinGrant(NamedTuple):
    """What a join token allows: a role, and the labels of its executors."""

    role: Role
    labels: dict[str, str]


class JoinTokenManager:
    """Creates and verifies join tokens, with which new machines join the cluster."""

    def __init__(
        self,
        registry: Registry,
        listers: ObjectLister,
        clock: Clock,
        certificates: NodeCertificateSigner,
    ) -> None:
        self._registry = registry
        self._listers = listers
        self._clock = clock
        self._certificates = certificates

    async def create(self, node: str, ttl_s: int, role: Role, labels: Mapping[str, str]) -> Object:
        """Create a join token for the named machine; an empty name allows any new machine."""
        await self._delete_expired_tokens()
        token_id, secret = secrets.token_hex(5), secrets.token_urlsafe(24)
        expires = rfc3339(self._clock.now() + timedelta(seconds=ttl_s))
        fields = {
            "hash": _hash_token_secret(secret),
            "expires": expires,
            "node": node,
            "role": role,
        }
        if ca := self._replacement_ca():
            fields["ca"] = ca
        if labels:
            fields["labels"] = " ".join(f"{key}={value}" for key, value in labels.items())
        stored = {
            "metadata": {"name": f"{_NAME_PREFIX}{token_id}", "namespace": _NAMESPACE},
            "type": _SECRET_TYPE,
            "data": {
                name: base64.b64encode(value.encode()).decode() for name, value in fields.items()
            },
        }
        await self._registry.create(SECRETS, stored, WriteOptions())
        return {
            "token": f"{token_id}.{secret}.{self._certificates.ca_fingerprint}",
            "expires": expires,
            "node": node,
            "role": role,
        }

    async def authorize_node_certificate_request(
        self, token: str, name: str, *, is_rejoining: bool = False
    ) -> None:
        """Raise `StatusError` unless a join token may obtain the named node's certificate.

        Rejects the name of an existing Node, unless the machine has proved to be that node
        (`is_rejoining`), or the token has the role `server` and the Node is not ready.
        """
        role = (await self.verify_token(token, name, "node")).role
        node = None if is_rejoining else await self._listers.get_from_store(NODES, "", name)
        if node is not None and (role != "server" or is_node_ready(node)):
            message = f'node "{name}" exists: delete it first, or give this machine another name'
            raise StatusError("AlreadyExists", message)

    async def verify_token(self, token: str, name: str, role: Role) -> JoinGrant:
        """Verify that a join token allows a machine's name and role, and return what it grants.

        Raises `StatusError`.
        """
        token_id, _, rest = token.partition(".")
        secret, _, _ = rest.partition(".")
        # A cache could still have a token that was just revoked, also on another server.
        token_secret = await self._listers.get_from_store(
            SECRETS, _NAMESPACE, f"{_NAME_PREFIX}{token_id}"
        )
        stored = None if token_secret is None else _decode_join_token_secret(token_secret)
        if stored is None or not hmac.compare_digest(
            stored.hash.encode(), _hash_token_secret(secret).encode()
        ):
            raise StatusError("Unauthorized", "the token is not valid")
        if stored.expires <= self._clock.now():
            message = "the token has expired: create another with `decube nodes token create`"
            raise StatusError("Unauthorized", message)
        if stored.ca != self._replacement_ca():
            # The holder of the old CA's key could have created it.
            message = (
                "the token is from before the cluster's CA was replaced: create another with "
                "`decube nodes token create`"
            )
            raise StatusError("Unauthorized", message)
        if stored.node not in ("", name):
            noun = "node" if stored.role == "node" else "machine"
            raise StatusError("Forbidden", f'the token is only for a {noun} named "{stored.node}"')
        if stored.role not in ("server", role):
            raise StatusError(
                "Forbidden",
                f"the token is for {stored.role}s: join with --as {stored.role}, or create another "
                f"with `decube nodes token create --as {role}`",
            )
        pairs = (label.partition("=") for label in stored.labels.split())
        return JoinGrant(stored.role, {key: value for key, _, value in pairs})

    async def ids_admitting(self, name: str) -> list[str]:
        """Return the ids of the valid tokens with which a machine of this name could join."""
        return [
            name_of(secret).removeprefix(_NAME_PREFIX)
            for secret in await self._listers.list_objects(SECRETS, _NAMESPACE)
            if (stored := _decode_join_token_secret(secret))
            and name_of(secret).startswith(_NAME_PREFIX)
            and stored.node in ("", name)
            and stored.expires > self._clock.now()
        ]

    async def revoke(self, token_id: str) -> None:
        """Delete a token, if it exists. Raises `StatusError`."""
        try:
            await self._registry.delete(
                SECRETS, _NAMESPACE, _NAME_PREFIX + token_id, DeleteOptions()
            )
        except StatusError as error:
            if error.reason != "NotFound":
                raise

    def _replacement_ca(self) -> str:
        identity = self._certificates.identity
        is_first = identity.versions("ca").for_clients == identity.secret
        return "" if is_first else ca_fingerprint_of(identity.client_ca)

    async def _delete_expired_tokens(self) -> None:
        """Delete expired tokens. Errors are only logged: they must not prevent new tokens."""
        for secret in await self._listers.list_objects(SECRETS, _NAMESPACE):
            stored = _decode_join_token_secret(secret)
            if stored is None or stored.expires > self._clock.now():
                continue
            name, options = name_of(secret), DeleteOptions(preconditions={"uid": uid_of(secret)})
            try:
                await self._registry.delete(SECRETS, _NAMESPACE, name, options)
            except StatusError as error:
                if error.reason not in ("NotFound", "Conflict"):  # A concurrent request was first.
                    _log.warning(
                        "failed to delete an expired join token", secret=name, error=error.message
                    )


def is_join_token_secret(secret: Secret | Object) -> bool:
    """Return whether a Secret is a join token, which only cluster-admins may write."""
    return secret.get("type") == _SECRET_TYPE


def audit_user_of_join_token(token: str) -> User:
    """Return the user that a join token represents in the audit log, as for bootstrap tokens."""
    token_id = token.partition(".")[0]
    name, groups = f"system:bootstrap:{token_id}", ("system:bootstrappers",)
    return User(name=name, groups=groups, method="token", credential=token_id)


def _hash_token_secret(secret: str) -> str:
    return hashlib.sha256(secret.encode()).hexdigest()


def _decode_join_token_secret(secret: Secret) -> _StoredJoinToken | None:
    """Return the join token in a Secret, or None if the Secret holds no well-formed join token."""
    if not is_join_token_secret(secret):
        return None
    try:
        data = secret.get("data", {})
        fields = {name: base64.b64decode(value).decode() for name, value in data.items()}
        return msgspec.convert(fields, _StoredJoinToken)
    except ValueError:
        return None
