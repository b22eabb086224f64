"""Kubernetes' library for URLs, which are parsed like Go's `net/url`: `url(self).getHost()`."""

from __future__ import annotations

import re
from dataclasses import dataclass, field, replace
from typing import Final
from urllib.parse import quote_from_bytes, unquote_plus, unquote_to_bytes

from decube.kube.cel.kubernetes.parsing import declare_string_parsing_functions
from decube.kube.cel.language.costs import estimate_string_copy_cost
from decube.kube.cel.language.declarations import MemberOverload
from decube.kube.cel.language.meter import charge_cpu_budget
from decube.kube.cel.language.types import STRING, list_type_of, map_type_of, struct_type
from decube.kube.cel.language.values import EvaluationError, OpaqueValue
from decube.kube.field_errors import format_value
from decube.kube.validation.urls import BAD_ESCAPE, PORT_SUFFIX, split_url, url_validation_error

URL: Final = struct_type("kubernetes.URL")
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


def _parse_url(text: str) -> UrlValue:
    if problem := url_validation_error(text):
        raise EvaluationError(f"URL parse error during conversion from string: {problem}")
    without_fragment, mark, fragment = text.partition("#")
    try:
        url = UrlValue(*split_url(without_fragment, may_omit_scheme=True))
        return replace(url, rest=f"{url.rest}{mark}{fragment}" if fragment else url.rest)
    except ValueError as error:
        problem = f"parse {format_value(without_fragment)}: {error}"
        raise EvaluationError(f"URL parse error during conversion from string: {problem}") from None


def _hostname_and_port(url: UrlValue) -> tuple[str, str]:
    charge_cpu_budget(len(url.host))
    hostname, colon, port = url.host.rpartition(":")
    if not colon or not PORT_SUFFIX.fullmatch(f":{port}"):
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
        if pair and ";" not in pair and not BAD_ESCAPE.search(pair):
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
