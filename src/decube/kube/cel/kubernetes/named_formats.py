"""Kubernetes' library of named formats: `!format.dns1123Label().validate(self).hasValue()`."""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Final

from decube.kube.cel.language.costs import CallCostEstimate, regex_match_cost, string_traversal_cost
from decube.kube.cel.language.declarations import FunctionOverload, MemberOverload
from decube.kube.cel.language.types import STRING, list_type_of, optional_type_of, struct_type
from decube.kube.cel.language.values import NONE, OpaqueValue, OptionalValue
from decube.kube.validation import formats
from decube.kube.validation.string_formats import FORMAT_CHECKS
from decube.kube.validation.urls import url_validation_error

if TYPE_CHECKING:
    from collections.abc import Callable

FORMAT: Final = struct_type("kubernetes.NamedFormat")
_ESTIMATED_PATTERN_COST: Final = 32


@dataclass(frozen=True, slots=True, eq=False)
class NamedFormat(OpaqueValue):
    """A named string format in CEL, such as `format.dns1123Label()`.

    `find_error` validates a string. `pattern_length` is the regex length that sets the CEL cost.
    """

    cel_type = FORMAT
    find_error: Callable[[str], str]
    pattern_length: int


def _generate_name_prefix_error(find_error: Callable[[str], str], prefix: str) -> str:
    """Validate a `generateName` prefix, which may end in a dash."""
    return find_error(f"{prefix[:-2]}a" if len(prefix) > 1 and prefix.endswith("-") else prefix)


def _openapi_string_format_error(name: str, message: str, text: str) -> str:
    return "" if FORMAT_CHECKS[name](text) else message


def _validate_against_named_format(named: NamedFormat, text: str) -> OptionalValue:
    return OptionalValue([error]) if (error := named.find_error(text)) else NONE


_FORMATS: Final = {
    "dns1123Label": NamedFormat(formats.dns_label_error, 30),
    "dns1123Subdomain": NamedFormat(formats.subdomain, 60),
    "dns1035Label": NamedFormat(formats.dns_1035_label, 30),
    "dns1123LabelPrefix": NamedFormat(
        partial(_generate_name_prefix_error, formats.dns_label_error), 30
    ),
    "dns1123SubdomainPrefix": NamedFormat(
        partial(_generate_name_prefix_error, formats.subdomain), 60
    ),
    "dns1035LabelPrefix": NamedFormat(
        partial(_generate_name_prefix_error, formats.dns_1035_label), 30
    ),
    "qualifiedName": NamedFormat(formats.qualified_name_error, 60),
    "labelValue": NamedFormat(formats.label_value, 40),
    "uri": NamedFormat(url_validation_error, 1103),
    "uuid": NamedFormat(
        partial(_openapi_string_format_error, "uuid", "does not match the UUID format"), 70
    ),
    "byte": NamedFormat(partial(_openapi_string_format_error, "byte", "invalid base64"), 84),
    "date": NamedFormat(partial(_openapi_string_format_error, "date", "invalid date"), 71),
    "datetime": NamedFormat(
        partial(_openapi_string_format_error, "datetime", "invalid datetime"), 71
    ),
}
OVERLOADS: Final = (
    *(
        FunctionOverload(f"format.{name}", [], FORMAT, partial(_FORMATS.get, name))
        for name in _FORMATS
    ),
    FunctionOverload(
        "format.named",
        [STRING],
        optional_type_of(FORMAT),
        lambda name: OptionalValue(_FORMATS[name]) if name in _FORMATS else NONE,
    ),
    MemberOverload(
        "validate",
        [FORMAT, STRING],
        optional_type_of(list_type_of(STRING)),
        _validate_against_named_format,
        cost=lambda named, text: regex_match_cost(len(text), named.pattern_length),
        estimate=lambda operands: CallCostEstimate(
            string_traversal_cost(operands[1].size.max) * _ESTIMATED_PATTERN_COST
        ),
    ),
)
