"""Tokens by which new nodes join: `ID.SECRET.HASH`.

The last part is the hash of the authority's certificate, so that an agent trusts the right server
from its first request. A Secret in `kube-system` has the hash of the secret, and the end.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
import secrets
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Annotated, Final

import msgspec

from decube.access.users import User
from decube.model.timestamps import rfc3339
from decube.parts.orchestrator.model.errors import StatusError
from decube.parts.orchestrator.model.kinds import NODES, SECRETS
from decube.parts.orchestrator.registry.options import DeleteOptions, WriteOptions

if TYPE_CHECKING:
    from decube.kit.clock import Clock
    from decube.parts.orchestrator.model.metadata import Object
    from decube.parts.orchestrator.registry.cache.listers import Listers
    from decube.parts.orchestrator.registry.service import Registry

_NAMESPACE: Final = "kube-system"
_START: Final = "node-token-"
_TYPE: Final = "decube.io/node-token"
TTL_S_MAX: Final = 7 * 24 * 3600


class _StoredToken(msgspec.Struct):
    """The data of a token's Secret."""

    hash: str
    expires: Annotated[datetime, msgspec.Meta(tz=True)]
    node: str


class JoinTokens:
    """Creates and checks tokens."""

    def __init__(self, resources: Registry, known: Listers, clock: Clock, digest: str) -> None:
        self._resources = resources
        self._known = known
        self._clock = clock
        self._digest = digest

    async def create(self, node: str, ttl_s: int) -> Object:
        """Return a new token, for a node or, without a name, for any new one."""
        await self._remove_expired()
        token_id, secret = secrets.token_hex(5), secrets.token_urlsafe(24)
        ends = rfc3339(self._clock.now() + timedelta(seconds=ttl_s))
        texts = {"hash": _hash(secret), "expires": ends, "node": node}
        item = {
            "metadata": {"name": f"{_START}{token_id}", "namespace": _NAMESPACE},
            "type": _TYPE,
            "data": {
                name: base64.b64encode(text.encode()).decode() for name, text in texts.items()
            },
        }
        await self._resources.create(SECRETS, item, WriteOptions())
        return {"token": f"{token_id}.{secret}.{self._digest}", "expires": ends, "node": node}

    async def check(self, token: str, node: str, *, is_rejoining: bool = False) -> None:
        """Refuse a token that is not valid for a new node of this name. Raises `StatusError`.

        The name may be in use only if the machine has proved to be that node.
        """
        token_id, _, rest = token.partition(".")
        secret, _, _ = rest.partition(".")
        found = await self._known.get(SECRETS, _NAMESPACE, f"{_START}{token_id}")
        stored = None if found is None else _read(found)
        if stored is None or not hmac.compare_digest(stored.hash.encode(), _hash(secret).encode()):
            raise StatusError("Unauthorized", "the token is not valid")
        if stored.expires <= self._clock.now():
            text = "the token has expired: create another with `decube nodes token create`"
            raise StatusError("Unauthorized", text)
        if stored.node not in ("", node):
            raise StatusError("Forbidden", f'the token is only for a node named "{stored.node}"')
        if not is_rejoining and await self._known.get(NODES, "", node) is not None:
            text = f'node "{node}" exists: delete it first, or give this machine another name'
            raise StatusError("AlreadyExists", text)

    async def _remove_expired(self) -> None:
        for item in await self._known.all(SECRETS, _NAMESPACE):
            stored = _read(item)
            if stored is not None and stored.expires <= self._clock.now():
                options = DeleteOptions(preconditions={"uid": item["metadata"]["uid"]})
                name = item["metadata"]["name"]
                await self._resources.delete(SECRETS, _NAMESPACE, name, options)


def is_join_token(secret: Object) -> bool:
    """Return whether a Secret has the type of a token. Only administrators may write those."""
    return secret.get("type") == _TYPE


def holder_of(token: str) -> User:
    """Return the user of a valid token for the audit log, named as with Kubernetes' tokens."""
    token_id = token.partition(".")[0]
    name, groups = f"system:bootstrap:{token_id}", ("system:bootstrappers",)
    return User(name=name, groups=groups, method="token", credential=token_id)


def _hash(secret: str) -> str:
    return hashlib.sha256(secret.encode()).hexdigest()


def _read(secret: Object) -> _StoredToken | None:
    """Return the token in a Secret; None for other Secrets, and for malformed data."""
    if not is_join_token(secret):
        return None
    try:
        data = secret.get("data", {})
        texts = {name: base64.b64decode(value).decode() for name, value in data.items()}
        return msgspec.convert(texts, _StoredToken)
    except ValueError:
        return None
