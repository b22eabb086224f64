"""Blocking requests to third parties, such as identity providers, S3 and cloud APIs.

They respect `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`; as in Go, loopback addresses bypass the
proxy. They never follow redirects, so credentials reach only the intended server.
"""

from __future__ import annotations

from contextlib import contextmanager
from http.client import HTTPException
from typing import TYPE_CHECKING
from urllib import request
from urllib.error import URLError
from urllib.parse import urlsplit

from decube.kit.crypto.trust import client_context
from decube.kit.net.addresses import Address

if TYPE_CHECKING:
    import ssl
    from collections.abc import Iterator, Mapping
    from http.client import HTTPResponse


@contextmanager
def open_url(  # noqa: PLR0913 - the parts of a request
    url: str,
    *,
    timeout_s: float,
    method: str | None = None,
    headers: Mapping[str, str] | None = None,
    body: bytes | None = None,
    tls: ssl.SSLContext | None = None,
) -> Iterator[HTTPResponse]:
    """Send a request, and yield the response whatever its status. With `tls`, HTTPS is required.

    `timeout_s` applies to each socket operation. Raises `OSError`, also while the body is read, and
    `ValueError` for an invalid URL or header.
    """
    opener = request.OpenerDirector()
    is_loopback = Address(urlsplit(url).hostname or "", 0).is_loopback
    proxies = {} if is_loopback else request.getproxies()
    opener.add_handler(request.ProxyHandler(proxies))
    # Loading the system's CAs is slow, so plain HTTP does it only for a proxy with TLS.
    if _is_https(url) or (tls is None and _is_https(proxies.get("http", ""))):
        opener.add_handler(request.HTTPSHandler(context=tls or client_context()))
    opener.add_handler(request.UnknownHandler())
    if tls is None:
        opener.add_handler(request.HTTPHandler())
    message = request.Request(url, body, dict(headers or {}), method=method)  # noqa: S310 - no file:
    try:
        with opener.open(message, timeout=timeout_s) as response:
            yield response
    except URLError as error:
        raise (
            error.reason if isinstance(error.reason, OSError) else OSError(error.reason)
        ) from None
    except HTTPException as error:
        raise ConnectionError(f"the response is not valid HTTP: {error}") from error


def _is_https(url: str) -> bool:
    return url.lower().startswith("https:")
