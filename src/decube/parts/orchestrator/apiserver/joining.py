"""The requests by which nodes join the cluster, below `/decube/v1/`.

GET  authority           the certificate that agents trust; for everybody
POST node-tokens         a token for a new node; for administrators
POST node-certificates   a certificate for a node with a token, or for itself
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, TypeVar

import msgspec

from decube.parts.orchestrator.apiserver.answers import Answer, json_answer
from decube.parts.orchestrator.identity.join_tokens import TTL_S_MAX, JoinTokens, holder_of
from decube.parts.orchestrator.model.errors import StatusError, bad_request
from decube.parts.orchestrator.model.node_users import node_of
from decube.parts.orchestrator.validation.formats import subdomain

if TYPE_CHECKING:
    from decube.kit.clock import Clock
    from decube.parts.orchestrator.apiserver.access import Access
    from decube.parts.orchestrator.apiserver.incoming import Incoming
    from decube.parts.orchestrator.identity.node_certificates import NodeCertificates
    from decube.parts.orchestrator.registry.cache.listers import Listers
    from decube.parts.orchestrator.registry.service import Registry

_T = TypeVar("_T")
ROOT: Final = "/decube/v1/"
_CREATED: Final = 201


class _TokenRequest(msgspec.Struct, forbid_unknown_fields=True, rename="camel"):
    node: str = ""
    ttl_seconds: int = 3600


class _CertificateRequest(msgspec.Struct, forbid_unknown_fields=True):
    node: str
    request: str
    previous: str = ""
    """The expired certificate of a node that rejoins. Its key has signed the request."""


class Joining:
    """Answers these requests."""

    def __init__(
        self,
        access: Access,
        certificates: NodeCertificates,
        resources: Registry,
        known: Listers,
        clock: Clock,
    ) -> None:
        self._access = access
        self._certificates = certificates
        self._clock = clock
        self._tokens = JoinTokens(resources, known, clock, certificates.digest)

    async def answer(self, request: Incoming) -> Answer:
        """Answer a request below `ROOT`. Raises `StatusError`."""
        what = (request.method, request.path.removeprefix(ROOT))
        if what == ("GET", "authority"):
            return Answer(200, self._certificates.authority, b"application/x-pem-file")
        if what == ("POST", "node-tokens"):
            self._access.check_may_issue_join_tokens(await self._access.user_of(request))
            wanted = _read(await request.body(), _TokenRequest)
            if not 1 <= wanted.ttl_seconds <= TTL_S_MAX:
                raise bad_request(f"ttlSeconds must be from 1 to {TTL_S_MAX}")
            if wanted.node:
                _check_name(wanted.node)
            created = await self._tokens.create(wanted.node, wanted.ttl_seconds)
            request.object_name = holder_of(created["token"]).credential
            return json_answer(created, _CREATED)
        if what == ("POST", "node-certificates"):
            return await self._certify(request)
        raise StatusError("NotFound", "the server could not find the requested resource")

    async def _certify(self, request: Incoming) -> Answer:
        wanted = _read(await request.body(), _CertificateRequest)
        _check_name(wanted.node)
        request.object_name = wanted.node
        scheme, _, token = request.header(b"authorization").partition(" ")
        if scheme.lower() == "bearer":
            is_same = self._certificates.is_same_node(wanted.node, wanted.request, wanted.previous)
            await self._tokens.check(token.strip(), wanted.node, is_rejoining=is_same)
            request.user = holder_of(token.strip())
        else:
            user = await self._access.user_of(request)
            if node_of(user) != wanted.node:
                text = f'"{user.name}" cannot get a certificate of node "{wanted.node}"'
                raise StatusError("Forbidden", text)
            if request.impersonator is not None:
                # The certificate would outlive the permission to impersonate.
                self._access.check_may_issue_join_tokens(request.impersonator)
        made = self._certificates.sign(wanted.node, wanted.request, self._clock.now())
        return json_answer({"certificate": made}, _CREATED)


def _read(content: bytes, kind: type[_T]) -> _T:
    try:
        return msgspec.json.decode(content, type=kind)
    except msgspec.MsgspecError as error:
        raise bad_request(f"the body of the request cannot be read: {error}") from error


def _check_name(name: str) -> None:
    if fault := subdomain(name):
        raise bad_request(f'"{name}" is not the name of a node: {fault}')
