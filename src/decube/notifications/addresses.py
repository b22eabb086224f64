"""Parses and validates the URLs and mail addresses to which notifications are sent."""

from __future__ import annotations

import re
from typing import Final, NamedTuple
from urllib.parse import urlsplit

from decube.kit.errors import Invalid

MAIL_ADDRESS: Final = re.compile(r"[A-Za-z0-9!#$%&'*+/=?^_`{|}~.-]{1,64}@[A-Za-z0-9.-]{1,253}")
URL_LENGTH_MAX: Final = 2000
_DEFAULT_PORTS: Final = {"http": 80, "https": 443}


class WebhookUrl(NamedTuple):
    """A parsed webhook URL. `authority` is the value of the `Host` header."""

    is_secure: bool
    host: str
    port: int
    authority: str
    path: str

    @property
    def origin(self) -> str:
        """The URL without its path, which can be a secret."""
        return f"{'https' if self.is_secure else 'http'}://{self.authority}"


def parse_webhook_url(url: str, field: str) -> WebhookUrl:
    """Parse an HTTP(S) URL. Raises `Invalid` for `field`, without the possibly secret URL."""
    try:
        parts = urlsplit(url)
        port = parts.port or _DEFAULT_PORTS[parts.scheme]
        host = (parts.hostname or "").encode("idna").decode()  # rejects invalid host names
    except (ValueError, KeyError) as error:
        raise Invalid(f"{field} is not a URL with http:// or https://", field=field) from error
    is_plain = url.isascii() and url.isprintable() and " " not in url
    if not host or not is_plain or parts.username is not None or len(url) > URL_LENGTH_MAX:
        problem = "needs a host, no user, and only characters that a URL can have"
        raise Invalid(f"{field} is not a URL to post to: it {problem}", field=field)
    path = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
    return WebhookUrl(parts.scheme == "https", host, port, parts.netloc, path)
