"""Finds who answers a request."""

from __future__ import annotations

import asyncio
from functools import partial
from typing import TYPE_CHECKING, Final

from decube.access.authorization.types import GROUP as ROLES
from decube.access.users import ADMINISTRATORS
from decube.kit.ids import RandomIds
from decube.parts.orchestrator.apiserver.accept import wanted_form
from decube.parts.orchestrator.apiserver.access import Access
from decube.parts.orchestrator.apiserver.answers import (
    Answer,
    Pieces,
    Stream,
    json_answer,
    with_warnings,
)
from decube.parts.orchestrator.apiserver.bodies import read_body
from decube.parts.orchestrator.apiserver.containers import PARTS as OF_AGENTS
from decube.parts.orchestrator.apiserver.containers import ROOT as AGENTS
from decube.parts.orchestrator.apiserver.containers import Containers
from decube.parts.orchestrator.apiserver.deletions import Deletions
from decube.parts.orchestrator.apiserver.discovery import Discovery
from decube.parts.orchestrator.apiserver.evictions import Evictions
from decube.parts.orchestrator.apiserver.grants import Grants
from decube.parts.orchestrator.apiserver.joining import ROOT as JOINING
from decube.parts.orchestrator.apiserver.joining import Joining
from decube.parts.orchestrator.apiserver.limits import LIMITS
from decube.parts.orchestrator.apiserver.metrics import Metrics, is_about_usage
from decube.parts.orchestrator.apiserver.node_access import NodeAccess
from decube.parts.orchestrator.apiserver.openapi import openapi_answer
from decube.parts.orchestrator.apiserver.probes import PATHS as PROBES
from decube.parts.orchestrator.apiserver.probes import probe_response
from decube.parts.orchestrator.apiserver.reading import Reads
from decube.parts.orchestrator.apiserver.request import target_of
from decube.parts.orchestrator.apiserver.reviews import Reviews, is_review
from decube.parts.orchestrator.apiserver.scaling import Scaling
from decube.parts.orchestrator.apiserver.token_requests import TokenRequests
from decube.parts.orchestrator.apiserver.writing import Writes, write_options
from decube.parts.orchestrator.identity.account_tokens import AccountTokens
from decube.parts.orchestrator.identity.revocations import Revocations
from decube.parts.orchestrator.identity.token_key import KEYS_PATH, openid_configuration
from decube.parts.orchestrator.model.errors import StatusError
from decube.parts.orchestrator.model.version import GIT_VERSION
from decube.parts.orchestrator.registry.storage.node_leases import RenewalCache

if TYPE_CHECKING:
    from decube.access.always_on import AlwaysOn
    from decube.access.users import User
    from decube.kit.clock import Clock
    from decube.parts.orchestrator.apiserver.incoming import Incoming
    from decube.parts.orchestrator.apiserver.limits import Limits
    from decube.parts.orchestrator.apiserver.links import Links
    from decube.parts.orchestrator.apiserver.request import Target
    from decube.parts.orchestrator.identity.node_certificates import NodeCertificates
    from decube.parts.orchestrator.identity.token_key import TokenKey
    from decube.parts.orchestrator.policies.following import PolicyAddresses
    from decube.parts.orchestrator.readiness import Readiness
    from decube.parts.orchestrator.registry.cache.listers import Listers
    from decube.parts.orchestrator.registry.cache.watch_caches import WatchCaches
    from decube.parts.orchestrator.registry.options import WriteOptions
    from decube.parts.orchestrator.registry.service import Registry
    from decube.parts.orchestrator.registry.storage.node_leases import NodeLeaseStore
    from decube.parts.orchestrator.usage.reports import Usage

VERSION: Final = {
    "major": "1",
    "minor": "37",
    "gitVersion": GIT_VERSION,
    "platform": "linux/amd64",
    # Clients with strict types, such as Python's, refuse an answer without these.
    "gitCommit": "",
    "gitTreeState": "",
    "buildDate": "",
    "goVersion": "",
    "compiler": "",
}
_CREATED: Final = 201
_DEPRECATED: Final = {
    "endpoints": "v1 Endpoints is deprecated in v1.33+; use discovery.k8s.io/v1 EndpointSlice"
}
"""What clients show about a kind."""
_HUGE_BODY_BYTES: Final = 256 * 1024
_HUGE_WRITES_MAX: Final = 4
"""The others wait as bytes: a decoded body needs up to 30 times the memory."""


class Routes:
    """Answers requests."""

    def __init__(  # noqa: PLR0913 - the parts of the orchestrator
        self,
        store: NodeLeaseStore,
        resources: Registry,
        feeds: WatchCaches,
        *,
        known: Listers,
        guard: AlwaysOn,
        clock: Clock,
        token_key: TokenKey,
        certificates: NodeCertificates,
        usage: Usage,
        addresses: PolicyAddresses,
        links: Links,
        readiness: Readiness,
        limits: Limits = LIMITS,
    ) -> None:
        self._readiness = readiness
        self._feeds = feeds
        self._catalogue = feeds.catalogue
        self._definitions = feeds.definitions
        accounts = AccountTokens(token_key, known, Revocations(store, clock), clock)
        self._token_key = token_key
        self._token_requests = TokenRequests(token_key, known, clock, RandomIds())
        self.access = Access(guard, accounts, NodeAccess(feeds))
        self._grants = Grants(guard, resources, known)
        self._joining = Joining(self.access, certificates, resources, known, clock)
        self._reviews = Reviews(guard, accounts)
        self._discovery = Discovery(feeds.catalogue)
        self._reads = Reads(store, feeds, known, clock, limits)
        self._resources = resources
        self._huge_writes = asyncio.Semaphore(_HUGE_WRITES_MAX)
        self._writes = Writes(resources, RenewalCache(store))
        self._deletions = Deletions(store, resources, clock)
        self._scaling = Scaling(resources, clock)
        self._evictions = Evictions(store, resources, clock)
        self._containers = Containers(resources, addresses, links)
        self._metrics = Metrics(usage, feeds, clock)

    async def answer(self, request: Incoming) -> Answer | Pieces | Stream:
        """Return the answer, or what makes a long one. Raises `StatusError`."""
        if found := self._about_server(request):
            return found
        if request.path.startswith(JOINING):
            return await self._about_nodes(request)
        user = await self.access.user_of(request)
        target = target_of(self._catalogue, request.method, request.path, request.query)
        if target is None:
            # It can be about a definition that has just been created.
            await self._definitions.wait_until(await self._resources.revision())
            target = target_of(self._catalogue, request.method, request.path, request.query)
        if target is None:
            self.access.check_path(user, request)
            return self._about_api(request)
        request.target = target
        self.access.check_request(user, target, request.query)
        if target.subresource in OF_AGENTS:
            return await self._containers.answer(target, request)
        if is_about_usage(target):
            return await self._metrics.answer(target, request)
        if not is_review(target):
            await self._feeds.wait_until_synced(target.kind)
        if target.verb in ("get", "list", "watch"):
            answer = await self._read(target, request)
        else:
            answer = await self._write(target, request, user)
        custom = target.kind.custom
        warning = (
            _DEPRECATED.get(target.kind.group_resource, "")
            if custom is None
            else custom.deprecation_warning
        )
        if warning and isinstance(answer, Answer):
            with_warnings(answer, (warning,))
        return answer

    async def _about_nodes(self, request: Incoming) -> Answer | Pieces | Stream:
        """Answer agents, and machines that want to join."""
        if request.path.startswith(AGENTS):
            user = await self.access.user_of(request)
            return await self._containers.serve_agent(user, request)
        return await self._joining.answer(request)

    def _write_options(self, target: Target, request: Incoming, user: User) -> WriteOptions:
        """Return the options of a write, with the permission checks that need its content."""
        options = write_options(target, request.query, request.header(b"user-agent"))
        options.user = user
        request.write_options = options
        options.authorize_create = lambda: self.access.check(user, target._replace(verb="create"))
        if target.kind.group == ROLES and ADMINISTRATORS not in user.groups:
            options.authorize_grant = partial(self._grants.check, user)
        elif target.kind.group_resource == "secrets":
            options.authorize_grant = partial(self.access.check_secret, user)
        return options

    async def _write(self, target: Target, request: Incoming, user: User) -> Answer | Pieces:
        content = request.content = await request.body()
        if len(content) < _HUGE_BODY_BYTES:
            return await self._write_body(target, request, user, content)
        async with self._huge_writes:
            return await self._write_body(target, request, user, content)

    async def _write_body(
        self, target: Target, request: Incoming, user: User, content: bytes
    ) -> Answer | Pieces:
        content_type = request.header(b"content-type")
        options = self._write_options(target, request, user)
        if target.subresource == "approval":
            stored = await self._resources.get(target.kind, *target.place)
            self.access.check_approval(user, stored)
        if target.subresource == "scale":
            return await self._scaling.change(target, content, content_type, options)
        if target.subresource == "eviction":
            sent = (await read_body(content, content_type)).object()
            return await self._evictions.answer(target, sent, options)
        if target.verb in ("delete", "deletecollection"):
            body = await read_body(content, content_type)
            answer = await self._deletions.answer(target, request, body, options)
            if isinstance(answer, Answer):
                with_warnings(answer, options.warnings)
            return answer
        if not (is_review(target) or target.subresource == "token"):
            return await self._writes.answer(target, request.query, content, content_type, options)
        if wanted_form(request.header(b"accept")).form == "Table":
            raise StatusError("NotAcceptable", "the answer to a question cannot be a table")
        sent = (await read_body(content, content_type)).object()
        if target.subresource == "token":
            item = await self._token_requests.answer(target, sent, options)
        else:
            item = await self._reviews.answer(target, user, sent, options)
        return with_warnings(json_answer(item, _CREATED), options.warnings)

    async def _read(self, target: Target, request: Incoming) -> Answer | Pieces:
        if target.subresource == "scale":
            return await self._scaling.get(target, request.header(b"accept"))
        if target.verb == "watch":
            return await self._reads.watch(target, request)
        if target.verb == "list":
            return await self._reads.list(target, request)
        return await self._reads.get(target, request.query, request.header(b"accept"))

    def _about_api(self, request: Incoming) -> Answer:
        """Answer with what the API has."""
        if request.path == KEYS_PATH:
            keys = json_answer(self._token_key.key_set())
            return Answer(200, keys.body, b"application/jwk-set+json")
        if request.path == "/.well-known/openid-configuration":
            return json_answer(openid_configuration(request.address))
        path, accept = request.path, request.header(b"accept")
        found = self._discovery.answer(path, accept)
        encoding = request.header(b"accept-encoding")
        found = found or openapi_answer(path, accept, encoding, self._catalogue)
        if found is None:
            raise StatusError("NotFound", "the server could not find the requested resource")
        return found

    def _about_server(self, request: Incoming) -> Answer | None:
        """Return the answer that everybody may get."""
        if request.path.rstrip("/") == "/version":
            return json_answer(VERSION)
        if request.path.startswith(PROBES):
            return probe_response(request.path, request.query.get("exclude", ""), self._readiness)
        return None
