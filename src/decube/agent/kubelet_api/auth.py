"""Delegated authentication and authorization, like a kubelet's in the mode `Webhook`.

A client presents a bearer token, which a TokenReview checks, or a certificate of the cluster's CA.
A SubjectAccessReview then decides on a subresource of the Node. Anonymous requests are rejected.
"""

from __future__ import annotations

import hashlib
import math
import ssl
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from decube.kit.errors import DecubeError, Denied, Exhausted, Unauthenticated, Unavailable
from decube.kit.http.messages import bearer_token
from decube.kit.net.rate_limit import FailureLimiter

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.client.kubernetes.client import KubernetesClient
    from decube.kit.clock import Clock
    from decube.kit.http.server import Request
    from decube.kube.api import SubjectAccessReview, SubjectAccessReviewSpec, TokenReview, UserInfo

_SUBRESOURCES: Final[Mapping[str, tuple[str, ...]]] = {
    "allocatedPods": ("pods", "proxy"),
    "configz": ("configz", "proxy"),
    "healthz": ("healthz", "proxy"),
    "logs": ("log",),
    "metrics": ("metrics",),
    "pods": ("pods", "proxy"),
    "runningpods": ("pods", "proxy"),
    "stats": ("stats",),
}
"""Those of which a user needs one, by the start of the path. See `GetRequestAttributes`."""
_ALLOWED_TTL_S: Final = 60.0
_DENIED_TTL_S: Final = 5.0
_DECISIONS_MAX: Final = 1000
_REVIEW_S_MAX: Final = 8.0


class _AuthorizationDecision(NamedTuple):
    """The cached result of authorizing an authenticated client of the kubelet API."""

    user: str
    is_allowed: bool
    expires_s: float


class DelegatingAuthorizer:
    """Authorizes kubelet API clients with TokenReviews and SubjectAccessReviews, with a cache."""

    def __init__(self, api: KubernetesClient, node: str, clock: Clock) -> None:
        self._api = api.with_timeout(_REVIEW_S_MAX)
        self.client_issuer = ""
        """After a rotation, the common name of the only CA that counts on open connections."""
        self._node = node
        self._clock = clock
        self._decisions: dict[tuple[bytes, tuple[str, ...]], _AuthorizationDecision] = {}
        self._invalid_tokens = FailureLimiter(clock)

    async def authorize(self, request: Request) -> None:
        """Authorize a request. Raises `Unauthenticated`, `Denied`, `Exhausted`, `Unavailable`."""
        subresources = _SUBRESOURCES.get(request.path[1:].partition("/")[0], ("proxy",))
        token = bearer_token(request.headers.get("authorization", ""))
        user = None if token else self._user_of_certificate(request.peer_certificate)
        if not token and user is None:
            raise Unauthenticated("the request needs a bearer token or a client certificate")
        key = (hashlib.sha256(repr((token, user)).encode()).digest(), subresources)
        decision = self._decisions.get(key)
        if decision is None and token:
            self._raise_if_too_many_invalid_tokens(request.peer_address)
        if decision is None or decision.expires_s <= self._clock.monotonic_s():
            if not (user := user or await self._review_token(token)):
                self._decisions.pop(key, None)
                self._invalid_tokens.count(request.peer_address)
                raise Unauthenticated("the token is not valid")
            decision = await self._review_subject_access(user, subresources)
            if len(self._decisions) >= _DECISIONS_MAX:
                del self._decisions[next(iter(self._decisions))]
            self._decisions[key] = decision
        if not decision.is_allowed:
            resources = " or ".join(f"nodes/{name}" for name in subresources)
            raise Denied(f'user "{decision.user}" cannot get {resources} of node "{self._node}"')

    def _raise_if_too_many_invalid_tokens(self, address: str) -> None:
        """Raise `Exhausted` for a client IP with many invalid tokens, to limit TokenReviews."""
        if wait_s := math.ceil(self._invalid_tokens.wait_s(address)):
            message = f"this address has sent too many invalid tokens: wait {wait_s} s"
            raise Exhausted(message, retry_after_s=wait_s)

    def _user_of_certificate(self, certificate: Mapping[str, Any] | None) -> UserInfo | None:
        """Return a client certificate's `UserInfo`; None if it is missing, expired or invalid."""
        now_s = self._clock.unix_s()
        if not certificate or ssl.cert_time_to_seconds(certificate["notAfter"]) <= now_s:
            return None
        issuer = (value for names in certificate.get("issuer", ()) for _, value in names)
        if self.client_issuer and self.client_issuer not in issuer:
            return None
        subject = [attribute for names in certificate["subject"] for attribute in names]
        names = [value for name, value in subject if name == "commonName"]
        groups = [value for name, value in subject if name == "organizationName"]
        if len(names) != 1:
            return None
        return {"username": names[0], "groups": [*groups, "system:authenticated"]}

    async def _review_token(self, token: str) -> UserInfo:
        """Return the `UserInfo` of a token, which is empty unless the token is valid."""
        review: TokenReview = {
            "apiVersion": "authentication.k8s.io/v1",
            "kind": "TokenReview",
            "spec": {"token": token},
        }
        status = (await self._create_token_or_access_review(review))["status"]
        return status["user"] if status.get("authenticated") else {}

    async def _review_subject_access(
        self, user: UserInfo, subresources: tuple[str, ...]
    ) -> _AuthorizationDecision:
        name, is_allowed = user.get("username", ""), False
        for subresource in subresources if name else ():
            review = await self._create_token_or_access_review(
                _new_node_access_review(user, self._node, subresource)
            )
            if is_allowed := bool(review["status"].get("allowed")):
                break
        ttl_s = _ALLOWED_TTL_S if is_allowed else _DENIED_TTL_S
        return _AuthorizationDecision(name, is_allowed, self._clock.monotonic_s() + ttl_s)

    async def _create_token_or_access_review[ReviewT: (TokenReview, SubjectAccessReview)](
        self, review: ReviewT
    ) -> ReviewT:
        """Create a TokenReview or SubjectAccessReview, and return it with its status."""
        kind = review["kind"]
        path = f"/apis/{review['apiVersion']}/{kind.lower()}s"
        try:
            completed: ReviewT = await self._api.call("POST", path, review)
        except DecubeError as error:
            # Not the cause: it may concern the node's own credentials, and anybody gets this text.
            raise Unavailable(f"the API server did not complete a {kind}") from error
        return completed


def _new_node_access_review(user: UserInfo, node: str, subresource: str) -> SubjectAccessReview:
    """Build a SubjectAccessReview that asks whether a user may `get` a Node's subresource."""
    spec: SubjectAccessReviewSpec = {
        "user": user["username"],
        "resourceAttributes": {
            "verb": "get",
            "version": "v1",
            "resource": "nodes",
            "name": node,
            "subresource": subresource,
        },
    }
    if "groups" in user:
        spec["groups"] = user["groups"]
    if "uid" in user:
        spec["uid"] = user["uid"]
    if "extra" in user:
        spec["extra"] = user["extra"]
    return {"apiVersion": "authorization.k8s.io/v1", "kind": "SubjectAccessReview", "spec": spec}
