"""Parses URLs like Go's `net/url`, for `format: uri` and for CEL."""

from __future__ import annotations

import re
from typing import Final, NamedTuple
from urllib.parse import unquote

from decube.kube.field_errors import format_value

_CONTROL_CHARACTER: Final = re.compile(r"[\x00-\x1f\x7f]")
_SCHEME: Final = re.compile(r"([A-Za-z][A-Za-z0-9+.-]*+):")
BAD_ESCAPE: Final = re.compile(r"%(?![0-9A-Fa-f]{2}).{0,2}")
_ESCAPED_ASCII: Final = re.compile(r"%(?!25)[0-7][0-9A-Fa-f]")
_USER: Final = re.compile(r"[A-Za-z0-9._:~!$&'()*+,;=%@-]*")
_BAD_HOST_CHARACTER: Final = re.compile(r"[ #/?@\\^`{|}]")
PORT_SUFFIX: Final = re.compile(r"(?::[0-9]*)?")


class UrlParts(NamedTuple):
    """The parts of a URL. `rest` is everything after the scheme; `host` includes the port."""

    scheme: str
    rest: str
    host: str = ""
    path: str = ""
    query: str = ""


def url_validation_error(text: str) -> str:
    """Return why a URL is invalid, or "" if it is valid. Like Go's `url.ParseRequestURI`."""
    try:
        split_url(text)
    except ValueError as error:
        return f"parse {format_value(text)}: {error}"
    return ""


def split_url(text: str, *, may_omit_scheme: bool = False) -> UrlParts:
    """Split an absolute URL or path into scheme, host, path and query. Raises `ValueError`.

    With `may_omit_scheme`, `//a/b` has the host `a` and the path `/b`.
    """
    if _CONTROL_CHARACTER.search(text):
        raise ValueError("net/url: invalid control character in URL")
    if not text or text.startswith(":"):
        raise ValueError("missing protocol scheme" if text else "empty url")
    scheme = match[1].lower() if (match := _SCHEME.match(text)) else ""
    rest = text[match.end() :] if match else text
    (path, _, query), host = rest.partition("?"), ""
    if not path.startswith("/") and text != "*":
        if not scheme:
            raise ValueError("invalid URI for request")
        return UrlParts(scheme, rest, query=query)
    if path.startswith("//") and (scheme or (may_omit_scheme and not path.startswith("///"))):
        authority, slash, path = path[2:].partition("/")
        host, path = _parse_host_port_from_authority(authority), slash + path
    _require_valid_percent_escapes(path)
    return UrlParts(scheme, rest, host, path, query)


def _parse_host_port_from_authority(authority: str) -> str:
    """Return the host and port of `user@host:port`. Raises `ValueError`."""
    user, _, host = authority.rpartition("@")
    if host.startswith("[") and "]" not in host:
        raise ValueError("missing ']' in host")
    port = host[host.rfind(":") :] if ":" in host else ""
    if not PORT_SUFFIX.fullmatch(port := host.rpartition("]")[2] if host.startswith("[") else port):
        raise ValueError(f"invalid port {format_value(port)} after host")
    _require_valid_percent_escapes(host)
    if match := _ESCAPED_ASCII.search(host):
        raise ValueError(f"invalid URL escape {format_value(match[0])}")
    if match := _BAD_HOST_CHARACTER.search(host):
        raise ValueError(f"invalid character {format_value(match[0])} in host name")
    if not _USER.fullmatch(user):
        raise ValueError("net/url: invalid userinfo")
    _require_valid_percent_escapes(user)
    return unquote(host)


def _require_valid_percent_escapes(text: str) -> None:
    if match := BAD_ESCAPE.search(text):
        raise ValueError(f"invalid URL escape {format_value(match[0])}")
