"""Serves ACME challenges and the Ingress CA's certificate beside the Kubernetes API, to anyone.

Traefik passes challenges to the Kubernetes port, because every node reaches it already. Commands
ask at the REST port after a login. A response depends only on the token and the account's public
key, so every server can give it, and it helps no other account.
"""

from __future__ import annotations

import re
from http import HTTPStatus
from typing import TYPE_CHECKING, Final

import msgspec

from decube.kube.kinds import SECRETS
from decube.model import https

if TYPE_CHECKING:
    from collections.abc import Awaitable

    from decube.apiserver.identity.ingress import IngressIdentity
    from decube.registry.cache.watch_caches import WatchCacheManager
    from decube.serving.rest.asgi import ASGIApp, Receive, Scope, Send

_PREFIXES: Final = (https.CHALLENGE_PATH, https.CA_PATH)
_TOKEN: Final = re.compile(r"[A-Za-z0-9_-]{1,256}")


class WellKnownPaths:
    """An ASGI application that serves two public paths, and passes on all others."""

    def __init__(self, api: ASGIApp, caches: WatchCacheManager, identity: IngressIdentity) -> None:
        self._api = api
        self._caches = caches
        self._identity = identity

    def __call__(self, scope: Scope, receive: Receive, send: Send) -> Awaitable[None]:
        """Return the coroutine that serves one request."""
        if scope["path"].startswith(_PREFIXES):
            return self._serve(scope["path"], send)
        return self._api(scope, receive, send)

    async def _serve(self, path: str, send: Send) -> None:
        is_ca = path == https.CA_PATH
        body = self._identity.ca_bundle.encode() if is_ca else await self._key_authorization(path)
        status = HTTPStatus.OK if body else HTTPStatus.NOT_FOUND
        headers = [
            (b"content-type", b"text/plain"),
            (b"x-content-type-options", b"nosniff"),
            (b"content-length", b"%d" % len(body)),
        ]
        await send({"type": "http.response.start", "status": status.value, "headers": headers})
        await send({"type": "http.response.body", "body": body})

    async def _key_authorization(self, path: str) -> bytes:
        token = path.removeprefix(https.CHALLENGE_PATH)
        if not _TOKEN.fullmatch(token):
            return b""
        await self._caches.wait_until_synced(SECRETS)
        key = SECRETS.key(https.NAMESPACE, https.SETTINGS_SECRET)
        if (entry := self._caches.for_kind(SECRETS).cache.get(key)) is None:
            return b""
        account = msgspec.json.decode(entry.row.value)["metadata"]["uid"]
        return self._identity.key_authorization(account, token).encode()
