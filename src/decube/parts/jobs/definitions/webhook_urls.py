"""URLs to which notifications are posted."""

from __future__ import annotations

from typing import Final, NamedTuple
from urllib.parse import urlsplit

from decube.kit.errors import Invalid

URL_LENGTH_MAX: Final = 2000
_PORTS: Final = {"http": 80, "https": 443}


class Target(NamedTuple):
    """The parts of a URL. `authority` is the value of the `Host` header."""

    is_secure: bool
    host: str
    port: int
    authority: str
    path: str


def read_url(url: str, field: str) -> Target:
    """Return the parts of a URL to post to. Raises `Invalid` for `field`, without the URL."""
    try:
        parts = urlsplit(url)
        port = parts.port or _PORTS[parts.scheme]
        host = (parts.hostname or "").encode("idna").decode()  # refuses impossible names
    except (ValueError, KeyError) as error:
        raise Invalid(f"{field} is not a URL with http:// or https://", field=field) from error
    is_plain = url.isascii() and url.isprintable() and " " not in url
    if not host or not is_plain or parts.username is not None or len(url) > URL_LENGTH_MAX:
        text = "needs a host, no user, and only characters that a URL can have"
        raise Invalid(f"{field} is not a URL to post to: it {text}", field=field)
    path = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
    return Target(parts.scheme == "https", host, port, parts.netloc, path)
