"""The functions that expressions have besides those of CEL itself, and the compiler."""

from __future__ import annotations

import re
from functools import cache, lru_cache
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_interface
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import parse_qs, quote, urlsplit

import re2
from cel_expr_python import cel
from cel_expr_python.ext import ext_lists, ext_optional, ext_strings

from decube.parts.orchestrator.model.quantities import parse_quantity
from decube.parts.orchestrator.registry.custom.schema.string_formats import readable_by
from decube.parts.orchestrator.validation import formats

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from google.protobuf.descriptor_pool import DescriptorPool

_EXPRESSIONS_MAX: Final = 4096
REQUEST: Final = ("object", "oldObject", "request", "params", "namespaceObject", "variables")
"""The variables of expressions about a request."""


@lru_cache(_EXPRESSIONS_MAX)
def compiled(
    expression: str, variables: tuple[str, ...], *, has_types: bool = False
) -> cel.Expression:
    """Compile an expression. Raises `RuntimeError`.

    `has_types`: it has the functions of `patch_types`, which cannot be evaluated.
    """
    return _environment(variables, has_types=has_types).compile(expression)


@cache
def _environment(variables: tuple[str, ...], *, has_types: bool) -> cel.Env:
    types = (
        function(name, cel.Type.AbstractType(name), dict, MAP, is_member=False)
        for name in ("Object", "JSONPatch")
    )
    return environment(dict.fromkeys(variables, ANY), *(types if has_types else ()))


def environment(
    variables: dict[str, cel.Type],
    *functions: cel.FunctionDecl,
    descriptor_pool: DescriptorPool | None = None,
) -> cel.Env:
    """Return a compiler for expressions with these variables, and with further functions."""
    own = [
        function("isSorted", BOOL, lambda items: list(items) == sorted(items), LIST),
        function("sum", ANY, sum, LIST),
        function("min", ANY, min, LIST),
        function("max", ANY, max, LIST),
        function("find", TEXT, _find, TEXT, TEXT),
        function("findAll", LIST, _find_all, TEXT, TEXT),
        function("indexOf", INT, _index, LIST, ANY),
        function("lastIndexOf", INT, _last_index, LIST, ANY),
        function("sets.contains", BOOL, _set_contains, LIST, LIST, is_member=False),
        function("sets.equivalent", BOOL, _is_equivalent, LIST, LIST, is_member=False),
        function("sets.intersects", BOOL, _intersects, LIST, LIST, is_member=False),
        function("jsonpatch.escapeKey", TEXT, _escape_key, TEXT, is_member=False),
        *_type_functions(),
    ]
    # Only an extension can add overloads to the functions of other ones.
    extensions = [ext_strings.ExtStrings(), ext_optional.ExtOptional(), ext_lists.ExtLists()]
    return cel.NewEnv(
        descriptor_pool=descriptor_pool,
        variables=variables,
        extensions=[*extensions, cel.CelExtension("kubernetes", functions=own)],
        functions=list(functions),
    )


def _find(text: str, pattern: str) -> str:
    found = re2.search(pattern, text)
    return found.group() if found else ""


def _index(items: list[Any], wanted: object) -> int:
    return next((place for place, one in enumerate(items) if one == wanted), -1)


def _last_index(items: list[Any], wanted: object) -> int:
    return max((place for place, one in enumerate(items) if one == wanted), default=-1)


def _set_contains(items: list[Any], others: list[Any]) -> bool:
    return all(one in items for one in others)


def _is_equivalent(items: list[Any], others: list[Any]) -> bool:
    return _set_contains(items, others) and _set_contains(others, items)


def _intersects(items: list[Any], others: list[Any]) -> bool:
    return any(one in items for one in others)


def _find_all(text: str, pattern: str) -> list[str]:
    return [found.group() for found in re2.finditer(pattern, text)]


def _escape_key(key: str) -> str:
    return key.replace("~", "~0").replace("/", "~1")


# MERGED Kubernetes' types for CEL: quantities, versions, URLs, addresses and formats of names.
# MERGED
# MERGED The interpreter cannot hold objects of Python, so a value of such a type is a map. It is canonical,
# MERGED so `==` compares meanings. A function raises `ValueError` for a text that it cannot read.

Value = dict[str, Any]
ANY, BOOL, INT, TEXT = cel.Type.DYN, cel.Type.BOOL, cel.Type.INT, cel.Type.STRING
LIST: Final = cel.Type.List(ANY)
MAP: Final = cel.Type.Map(TEXT, ANY)
_NANO: Final = 10**9
_NUMBER: Final = "(0|[1-9][0-9]*)"
_WORDS: Final = r"[0-9A-Za-z-]+(?:\.[0-9A-Za-z-]+)*"
_VERSION: Final = re.compile(rf"{_NUMBER}\.{_NUMBER}\.{_NUMBER}(?:-({_WORDS}))?(?:\+{_WORDS})?")
_FORMATS: Final[dict[str, Callable[[str], str]]] = {
    "dns1123Label": formats.dns_label,
    "dns1123Subdomain": formats.subdomain,
    "dns1035Label": formats.dns_1035_label,
    "qualifiedName": formats.qualified_name,
    "labelValue": formats.label_value,
}


def function(
    name: str,
    answer: cel.Type,
    body: Callable[..., Any],
    *parameters: cel.Type,
    is_member: bool = True,
) -> cel.FunctionDecl:
    """Return a function of Kubernetes that CEL itself does not have."""
    overload = cel.Overload(
        f"kubernetes_{name}_{'member' if is_member else 'free'}_{len(parameters)}",
        return_type=answer,
        parameters=list(parameters),
        is_member=is_member,
        impl=body,
    )
    return cel.FunctionDecl(name, [overload])


def _type_functions() -> Iterator[cel.FunctionDecl]:
    """Return the functions that make and examine such values."""
    for name, test, reader in (
        ("quantity", "isQuantity", _quantity),
        ("semver", "isSemver", _version),
        ("url", "isURL", _url),
        ("ip", "isIP", _ip),
        ("cidr", "isCIDR", _cidr),
    ):
        yield function(name, MAP, reader, TEXT, is_member=False)
        yield function(test, BOOL, readable_by(reader), TEXT, is_member=False)
    for name in _FORMATS:
        yield function(f"format.{name}", MAP, _constant({"format": name}), is_member=False)
    yield function(
        "ip.isCanonical", BOOL, lambda text: _ip(text)["ip"] == text, TEXT, is_member=False
    )
    for name, (answer, body) in _PROPERTIES.items():
        yield function(name, answer, body, MAP)
    for name, (answer, combine) in _OPERATIONS.items():
        yield function(name, answer, combine, MAP, ANY)


def _constant(value: Value) -> Callable[[], Value]:
    return lambda: value


def _quantity(text: str) -> Value:
    return {"nano": str(parse_quantity(text).nano)}  # it can exceed 64 bits


def _nano(value: Value | int) -> int:
    return value * _NANO if isinstance(value, int) else int(value["nano"])


def _is_integer(value: Value) -> bool:
    return not _nano(value) % _NANO and abs(_nano(value)) // _NANO < 1 << 63


def _as_integer(value: Value) -> int:
    if not _is_integer(value):
        raise ValueError("cannot convert value to integer")
    return _nano(value) // _NANO


def _version(text: str) -> Value:
    found = _VERSION.fullmatch(text)
    if found is None:
        raise ValueError(f"{text!r} is not a semantic version")
    return {"numbers": [int(found[place]) for place in (1, 2, 3)], "before": found[4] or ""}


def _order(value: Value) -> tuple[object, ...]:
    """Return what sorts quantities, or versions: a release is after its previews."""
    if "nano" in value:
        return (_nano(value),)
    words = value["before"].split(".")
    previews = [(0, int(word), "") if word.isdecimal() else (1, 0, word) for word in words]
    return (list(value["numbers"]), not value["before"], previews)


def _compare(first: Value, second: Value) -> int:
    return (_order(first) > _order(second)) - (_order(first) < _order(second))


def _url(text: str) -> Value:
    found = urlsplit(text)
    if not (found.scheme or text.startswith("/")) or " " in found.netloc:
        raise ValueError(f"{text!r} is neither an absolute URL nor an absolute path")
    return {
        "scheme": found.scheme,
        "host": found.netloc.rpartition("@")[2],
        "hostname": found.hostname or "",
        "port": "" if found.port is None else str(found.port),
        "path": quote(found.path, safe="/%:@!$&'()*+,;="),
        "query": found.query,
    }


def _ip(text: str) -> Value:
    found = ip_address(text)
    if "%" in text or getattr(found, "ipv4_mapped", None):
        raise ValueError(f"{text!r} has a zone, or is an IPv4 address in the form of IPv6")
    return {"ip": str(found)}


def _cidr(text: str) -> Value:
    address, _, length = text.partition("/")
    if not length.isdecimal():
        raise ValueError(f"{text!r} lacks the length of its prefix")
    return {"cidr": str(ip_interface(f"{_ip(address)['ip']}/{length}"))}


def _address(value: Value) -> IPv4Address | IPv6Address:
    return ip_address(value["ip"])


def _is_global(value: Value) -> bool:
    found = _address(value)
    is_special = found.is_unspecified or found.is_loopback or found.is_link_local
    return not (is_special or found.is_multicast or value["ip"] == "255.255.255.255")


def _contains(whole: Value, part: Value) -> bool:
    """Return whether a range has an address, or another range."""
    outer = ip_interface(whole["cidr"]).network
    inner = ip_interface(part.get("cidr") or part["ip"]).network
    return inner.network_address in outer and inner.prefixlen >= outer.prefixlen


def _validate(form: Value, text: str) -> Value:
    fault = _FORMATS[form["format"]](text)
    return {"faults": [fault] if fault else []}


_PROPERTIES: Final[dict[str, tuple[cel.Type, Callable[[Value], Any]]]] = {
    "sign": (INT, lambda value: _compare(value, {"nano": "0"})),
    "isInteger": (BOOL, _is_integer),
    "asInteger": (INT, _as_integer),
    "asApproximateFloat": (cel.Type.DOUBLE, lambda value: _nano(value) / _NANO),
    "major": (INT, lambda value: value["numbers"][0]),
    "minor": (INT, lambda value: value["numbers"][1]),
    "patch": (INT, lambda value: value["numbers"][2]),
    "getScheme": (TEXT, lambda value: value["scheme"]),
    "getHost": (TEXT, lambda value: value["host"]),
    "getHostname": (TEXT, lambda value: value["hostname"]),
    "getPort": (TEXT, lambda value: value["port"]),
    "getEscapedPath": (TEXT, lambda value: value["path"]),
    "getQuery": (MAP, lambda value: parse_qs(value["query"], keep_blank_values=True)),
    "family": (INT, lambda value: _address(value).version),
    "isUnspecified": (BOOL, lambda value: _address(value).is_unspecified),
    "isLoopback": (BOOL, lambda value: _address(value).is_loopback),
    "isLinkLocalUnicast": (BOOL, lambda value: _address(value).is_link_local),
    "isGlobalUnicast": (BOOL, _is_global),
    "ip": (MAP, lambda value: {"ip": str(ip_interface(value["cidr"]).ip)}),
    "masked": (MAP, lambda value: {"cidr": str(ip_interface(value["cidr"]).network)}),
    "prefixLength": (INT, lambda value: ip_interface(value["cidr"]).network.prefixlen),
    # The answer of `validate` stands for an optional list.
    "hasValue": (BOOL, lambda value: bool(value["faults"])),
    "value": (LIST, lambda value: value["faults"]),
}
_OPERATIONS: Final[dict[str, tuple[cel.Type, Callable[[Value, Any], Any]]]] = {
    "compareTo": (INT, _compare),
    "isGreaterThan": (BOOL, lambda first, second: _compare(first, second) > 0),
    "isLessThan": (BOOL, lambda first, second: _compare(first, second) < 0),
    "add": (MAP, lambda first, second: {"nano": str(_nano(first) + _nano(second))}),
    "sub": (MAP, lambda first, second: {"nano": str(_nano(first) - _nano(second))}),
    "containsIP": (
        BOOL,
        lambda whole, one: _contains(whole, _ip(one) if isinstance(one, str) else one),
    ),
    "containsCIDR": (
        BOOL,
        lambda whole, one: _contains(whole, _cidr(one) if isinstance(one, str) else one),
    ),
    "validate": (MAP, _validate),
}
