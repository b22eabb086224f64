"""POSTs an AdmissionReview or a ConversionReview to the webhook that a `clientConfig` names.

A `url` may point to loopback, because only users who can write webhook configurations set it.
"""

from __future__ import annotations

import base64
import posixpath
import ssl
from functools import lru_cache
from typing import TYPE_CHECKING, Final, NamedTuple
from urllib.parse import urlsplit

import msgspec

from decube.client.destination import Destination
from decube.client.http_client import Request, Response
from decube.kit.crypto.trust import client_context
from decube.kit.errors import DecubeError, Unavailable
from decube.kube.kinds import WEBHOOK_REVIEW_VERSIONS
from decube.registry.webhooks.service_resolver import (
    ResolvedEndpoint,
    ServiceListerAndPodDialer,
    resolve_host_to_safe_ip,
    resolve_service_to_endpoint,
)

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.kube.api import WebhookClientConfig
    from decube.kube.metadata import Object
    from decube.registry.webhooks.connection_pool import WebhookConnectionPool

_HTTPS_PORT: Final = 443
_TLS_CONTEXTS_MAX: Final = 64
_DEADLINE_EXCEEDED: Final = "context deadline exceeded"
_NOT_FOUND: Final = 404
_SUCCESS: Final = range(200, 300)


class WebhookFailed(Exception):
    """A webhook could not be called, or its response is invalid; subject to `failurePolicy`."""


class WebhookTarget(NamedTuple):
    """The resolved destination of a webhook call.

    `name` is the TLS server name, and `url` is the full URL for error messages.
    """

    endpoint: ResolvedEndpoint
    name: str
    path: str
    url: str


def pick_review_version(accepted: Iterable[str]) -> str:
    """Return the first of a webhook's review versions that this server supports, "" if none.

    `accepted` is its `admissionReviewVersions` or `conversionReviewVersions`.
    """
    return next((version for version in accepted if version in WEBHOOK_REVIEW_VERSIONS), "")


async def post_review_to_webhook(
    config: WebhookClientConfig, review: Object, timeout_s: int, pool: WebhookConnectionPool
) -> bytes:
    """POST an AdmissionReview or ConversionReview; return the response. Raises `WebhookFailed`."""
    target = await _resolve_webhook_target(config, pool.backend)
    url = f"{target.url}?timeout={timeout_s}s"
    context = _tls_context_for_ca_bundle(config.get("caBundle") or "")
    address, port, _ = target.endpoint
    destination = Destination(
        f"{target.name}:{port}", address, port, "", context, None, target.name
    )
    path = f"{target.path}?timeout={timeout_s}s"
    request = Request("POST", path, msgspec.json.encode(review), accept="application/json, */*")
    try:
        response = await pool.send(destination, target.endpoint, request, timeout_s)
    except DecubeError as error:
        is_timeout = isinstance(error.__cause__, TimeoutError)
        raise _no_response_error(
            url, _DEADLINE_EXCEEDED if is_timeout else error.message
        ) from error
    if response.status not in _SUCCESS:
        raise WebhookFailed(f"failed to call webhook: {_http_error_message(response)}")
    return response.body


@lru_cache(_TLS_CONTEXTS_MAX)
def _tls_context_for_ca_bundle(ca_bundle: str) -> ssl.SSLContext:
    """Return a TLS context that trusts a `caBundle`, or the system's CAs if the bundle is empty."""
    try:
        return client_context(base64.b64decode(ca_bundle).decode())
    except (ValueError, ssl.SSLError) as error:
        message = f"could not get REST client: unable to load root certificates: {error}"
        raise WebhookFailed(message) from error


def _http_error_message(response: Response) -> str:
    """Describe an HTTP error status in the words of client-go."""
    if response.status == _NOT_FOUND:
        return "the server could not find the requested resource"
    body = response.body[:1024].decode(errors="replace").strip() or "unknown"
    return f'an error on the server ("{body}") has prevented the request from succeeding'


async def _resolve_webhook_target(
    config: WebhookClientConfig, listers: ServiceListerAndPodDialer
) -> WebhookTarget:
    """Resolve the `url` or `service` of a `clientConfig`. Raises `WebhookFailed`."""
    url = config.get("url", "")
    try:
        if service := config.get("service"):
            port = service.get("port") or _HTTPS_PORT
            name = f"{service['name']}.{service['namespace']}.svc"
            path = _normalize_url_path(service.get("path") or "")
            url = f"https://{name}:{port}{path}"
            endpoint = await resolve_service_to_endpoint(
                listers, service["namespace"], service["name"], port
            )
        else:
            parts = urlsplit(url)
            name, path = parts.hostname or "", _normalize_url_path(parts.path)
            endpoint = await resolve_host_to_safe_ip(
                name, parts.port or _HTTPS_PORT, allows_loopback=True
            )
    except Unavailable as error:
        raise _no_response_error(url, error.message) from error
    return WebhookTarget(endpoint, name, path, url)


def _normalize_url_path(path: str) -> str:
    """Clean a URL path as client-go does, for example the leading `//` in envtest's URLs."""
    return posixpath.normpath("/" + path.lstrip("/"))


def _no_response_error(url: str, reason: str) -> WebhookFailed:
    """Return the error for a request that got no response, worded like Go's HTTP client."""
    return WebhookFailed(f'failed to call webhook: Post "{url}": {reason}')
