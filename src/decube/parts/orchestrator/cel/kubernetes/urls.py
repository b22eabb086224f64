"""Kubernetes' library for URLs, which are parsed like Go's `net/url`: `url(self).getHost()`."""

from __future__ import annotations

import re
from dataclasses import dataclass, field, replace
from typing import Final
from urllib.parse import quote_from_bytes, unquote, unquote_plus, unquote_to_bytes

from decube.parts.orchestrator.cel.kubernetes.parsing import (
    declare_string_parsing_functions,
    quote_like_go,
)
from decube.parts.orchestrator.cel.language.costs import estimate_string_copy_cost
from decube.parts.orchestrator.cel.language.declarations import MemberOverload
from decube.parts.orchestrator.cel.language.meter import charge_cpu_budget
from decube.parts.orchestrator.cel.language.types import (
    STRING,
    list_type_of,
    map_type_of,
    struct_type,
)
from decube.parts.orchestrator.cel.language.values import EvaluationError, OpaqueValue

URL: Final = struct_type("kubernetes.URL")
_CONTROL_CHARACTER: Final = re.compile(r"[\x00-\x1f\x7f]")
_SCHEME: Final = re.compile(r"([A-Za-z][A-Za-z0-9+.-]*+):")
_BAD_ESCAPE: Final = re.compile(r"%(?![0-9A-Fa-f]{2}).{0,2}")
_ESCAPED_ASCII: Final = re.compile(r"%(?!25)[0-7][0-9A-Fa-f]")
_USER: Final = re.compile(r"[A-Za-z0-9._:~!$&'()*+,;=%@-]*")
_BAD_HOST_CHARACTER: Final = re.compile(r"[ #/?@\\^`{|}]")
_PORT: Final = re.compile(r"(?::[0-9]*)?")
_ESCAPED_PATH: Final = re.compile(r"[A-Za-z0-9._~!$&'()*+,;=:@\[\]%/-]*")


@dataclass(frozen=True, slots=True)
class UrlValue(OpaqueValue):
    """A parsed URL as a CEL value. Equality compares the text, ignoring the scheme's case."""

    cel_type = URL
    scheme: str
    rest: str
    host: str = field(default="", compare=False)
    path: str = field(default="", compare=False)
    query: str = field(default="", compare=False)


def url_validation_error(text: str) -> str:
    """Return why a URL is invalid, or "" if it is valid. Like Go's `url.ParseRequestURI`."""
    try:
        _split_url(text)
    except ValueError as error:
        return f"parse {quote_like_go(text)}: {error}"
    return ""


def _parse_url(text: str) -> UrlValue:
    if problem := url_validation_error(text):
        raise EvaluationError(f"URL parse error during conversion from string: {problem}")
    without_fragment, mark, fragment = text.partition("#")
    try:
        url = _split_url(without_fragment, may_omit_scheme=True)
        return replace(url, rest=f"{url.rest}{mark}{fragment}" if fragment else url.rest)
    except ValueError as error:
        problem = f"parse {quote_like_go(without_fragment)}: {error}"
        raise EvaluationError(f"URL parse error during conversion from string: {problem}") from None


def _split_url(text: str, *, may_omit_scheme: bool = False) -> UrlValue:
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
        return UrlValue(scheme, rest, query=query)
    if path.startswith("//") and (scheme or (may_omit_scheme and not path.startswith("///"))):
        authority, slash, path = path[2:].partition("/")
        host, path = _parse_host_port_from_authority(authority), slash + path
    _require_valid_percent_escapes(path)
    return UrlValue(scheme, rest, host, path, query)


def _parse_host_port_from_authority(authority: str) -> str:
    """Return the host and port of `user@host:port`. Raises `ValueError`."""
    user, _, host = authority.rpartition("@")
    if host.startswith("[") and "]" not in host:
        raise ValueError("missing ']' in host")
    port = host[host.rfind(":") :] if ":" in host else ""
    if not _PORT.fullmatch(port := host.rpartition("]")[2] if host.startswith("[") else port):
        raise ValueError(f"invalid port {quote_like_go(port)} after host")
    _require_valid_percent_escapes(host)
    if match := _ESCAPED_ASCII.search(host):
        raise ValueError(f"invalid URL escape {quote_like_go(match[0])}")
    if match := _BAD_HOST_CHARACTER.search(host):
        raise ValueError(f"invalid character {quote_like_go(match[0])} in host name")
    if not _USER.fullmatch(user):
        raise ValueError("net/url: invalid userinfo")
    _require_valid_percent_escapes(user)
    return unquote(host)


def _require_valid_percent_escapes(text: str) -> None:
    if match := _BAD_ESCAPE.search(text):
        raise ValueError(f"invalid URL escape {quote_like_go(match[0])}")


def _hostname_and_port(url: UrlValue) -> tuple[str, str]:
    charge_cpu_budget(len(url.host))
    hostname, colon, port = url.host.rpartition(":")
    if not colon or not _PORT.fullmatch(f":{port}"):
        hostname, port = url.host, ""
    return hostname[1:-1] if hostname.startswith("[") and hostname.endswith("]") else hostname, port


def _escaped_path(url: UrlValue) -> str:
    charge_cpu_budget(len(url.path))
    if _ESCAPED_PATH.fullmatch(url.path):
        return url.path
    return quote_from_bytes(unquote_to_bytes(url.path), safe="$&+,/:;=@")


def _parse_query(url: UrlValue) -> dict[str, list[str]]:
    charge_cpu_budget(5 * len(url.query))
    values: dict[str, list[str]] = {}
    for pair in url.query.split("&"):
        if pair and ";" not in pair and not _BAD_ESCAPE.search(pair):
            key, _, value = pair.partition("=")
            values.setdefault(unquote_plus(key), []).append(unquote_plus(value))
    return values


_URL, _IS_URL = declare_string_parsing_functions("url", "isURL", URL, _parse_url)
OVERLOADS: Final = (
    replace(_URL, estimate=estimate_string_copy_cost),
    replace(_IS_URL, cost=None, estimate=None),
    MemberOverload("getScheme", [URL], STRING, lambda url: url.scheme),
    MemberOverload("getHost", [URL], STRING, lambda url: url.host),
    MemberOverload("getHostname", [URL], STRING, lambda url: _hostname_and_port(url)[0]),
    MemberOverload("getPort", [URL], STRING, lambda url: _hostname_and_port(url)[1]),
    MemberOverload("getEscapedPath", [URL], STRING, _escaped_path),
    MemberOverload("getQuery", [URL], map_type_of(STRING, list_type_of(STRING)), _parse_query),
)
