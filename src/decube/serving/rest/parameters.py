"""Path and query parameters of REST routes: their declaration and their parsing.

A handler declares a parameter in its signature, with `Annotated`:

    holder: Annotated[str, Query("Only leases of this holder.")] = ""

The type is `str`, `int` (not negative) or `bool`; add `| None` to detect an absent parameter. An
unknown or repeated query parameter is rejected. Text arrives as it was sent. Spaces are ignored
only around a number, a boolean, or a value that declares `strip` or `parse`.
"""

from __future__ import annotations

from dataclasses import KW_ONLY, dataclass
from typing import TYPE_CHECKING, Annotated, Any, Final, NamedTuple
from urllib.parse import parse_qsl

from decube.kit.errors import Invalid
from decube.kit.text import FALSE_SPELLINGS, TRUE_SPELLINGS, closest_match
from decube.model.names import quoted
from decube.objects.pagination import PAGE_LIMIT_DEFAULT, PAGE_LIMIT_MAX

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Mapping, Sequence

    from decube.serving.rest.asgi import Scope

Schema = dict[str, Any]
"""A JSON schema. A class within it stands for a reference to the schema of that class."""

_PARAMETERS_MAX: Final = 32
_BOOLEANS: Final = {
    **dict.fromkeys(TRUE_SPELLINGS, True),
    **dict.fromkeys(FALSE_SPELLINGS, False),
}


@dataclass(frozen=True, slots=True, eq=False)
class Parameter:
    """The declaration of a parameter. Use `Path` or `Query`.

    `name` is the name in the URL, if the Python name differs. `schema` replaces the schema that the
    type implies, and `parse(name, value)` replaces its parser. `maximum`, `required` and `schema`
    only appear in the OpenAPI document: the service behind the handler validates values. `strip` is
    for text that never has spaces of its own, such as a state, a version or a token. Below
    `/decube/v1/`, a path whose parameter does not match `pattern` is not that of the route.
    """

    description: str = ""
    _: KW_ONLY
    name: str = ""
    schema: Schema | None = None
    maximum: int | None = None
    required: bool = False
    example: str = ""
    pattern: str = ""
    strip: bool = False
    parse: Callable[[str, str], object] | None = None


class Path(Parameter):
    """A parameter in the path."""


class Query(Parameter):
    """A parameter in the query string."""


Limit = Annotated[
    int,
    Query(
        f"Maximum number of objects on a page; 0 means {PAGE_LIMIT_DEFAULT}.",
        maximum=PAGE_LIMIT_MAX,
    ),
]
ContinueToken = Annotated[
    str,
    Query(
        "Token from the previous page. Repeat its other parameters.",
        name="continue",
        strip=True,
    ),
]
LabelSelector = Annotated[
    str, Query("A selector in Kubernetes' grammar: `tier=web,env in (a,b),!gpu`.")
]
RESOURCE_VERSION_SCHEMA: Final[Schema] = {"$ref": "#/components/schemas/ResourceVersion"}
ExpectedVersion = Annotated[
    str,
    Query(
        "Write only if the object is at this version.",
        name="resource_version",
        schema=RESOURCE_VERSION_SCHEMA,
        strip=True,
    ),
]


class ParsedQuery(NamedTuple):
    """The valid parameters of a query by name, and the first error.

    The error waits until the request is authorized, because a denial takes precedence.
    """

    values: Mapping[str, Any]
    error: Invalid | None = None

    def validated(self) -> Mapping[str, Any]:
        """Return the values. Raises `Invalid` unless the whole query is valid."""
        if self.error is not None:
            raise self.error
        return self.values


def parse_query(scope: Scope, parsers: Mapping[str, Callable[[str], object]]) -> ParsedQuery:
    """Parse each query parameter with the parser of its name."""
    try:
        pairs = _split_query(scope["query_string"])
    except Invalid as error:
        return ParsedQuery({}, error)
    values: dict[str, object] = {}
    first_error = None
    for name, value in pairs:
        try:
            _validate_name(name, parsers, values)
            values[name] = parsers[name](value)
        except Invalid as error:
            first_error = first_error or error
    return ParsedQuery(values, first_error)


def _split_query(query_string: bytes) -> list[tuple[str, str]]:
    try:
        return parse_qsl(
            query_string.decode(),
            keep_blank_values=True,
            errors="strict",
            max_num_fields=_PARAMETERS_MAX,
        )
    except UnicodeDecodeError as error:
        raise Invalid("the query string is not UTF-8") from error
    except ValueError as error:
        raise Invalid(f"more than {_PARAMETERS_MAX} query parameters") from error


def _validate_name(name: str, allowed: Collection[str], seen: Collection[str]) -> None:
    if name not in allowed:
        hint = spelling_hint(name, tuple(allowed))
        raise Invalid(f"unknown query parameter {quoted(name)}: {hint}", field=name)
    if name in seen:
        raise Invalid(f"query parameter {name} is given twice", field=name)


def parse_boolean(name: str, value: str) -> bool:
    """Parse a boolean in any common spelling, like `true`, `True`, `1` or `yes`."""
    parsed = _BOOLEANS.get(value.lower())
    if parsed is None:
        reason = f"{quoted(value)} is neither true nor false" if value else "has no value"
        raise Invalid(f"{name} {reason}: write {name}=true or {name}=false", field=name)
    return parsed


def parse_count(name: str, value: str, *, digits_max: int = 9) -> int:
    """Parse an unsigned decimal integer."""
    if not (value.isascii() and value.isdigit() and len(value) <= digits_max):
        raise Invalid(f"{name} {quoted(value)} is not a count", field=name)
    return int(value)


def spelling_hint(unknown: str, valid_names: Sequence[str]) -> str:
    """Suggest the valid name that is closest to a misspelled one, or else list all of them."""
    # A comparison takes time in proportion to the name, which can be a whole request body.
    is_comparable = len(unknown) <= 2 * max(map(len, valid_names), default=0)
    if is_comparable and (closest := closest_match(unknown, valid_names)):
        return f"did you mean {closest}?"
    return f"known are {', '.join(valid_names) or 'none'}"
