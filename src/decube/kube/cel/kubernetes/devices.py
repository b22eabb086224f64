"""Device selectors: `device.attributes["gpu.example.com"].model == "a100"`.

Like the package `cel` of `k8s.io/dynamic-resource-allocation`. Attributes and capacities are
grouped by domain. A name without a domain belongs to the driver's, and an unknown domain is empty.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kube.cel.kubernetes.environment import BASE_ENVIRONMENT, CALL_COST_MAX
from decube.kube.cel.kubernetes.quantities import QUANTITY, parse_quantity_value
from decube.kube.cel.kubernetes.versions import parse_semver
from decube.kube.cel.language import types
from decube.kube.cel.language.costs import SizeRange
from decube.kube.cel.language.program import Program, parse_and_type_check
from decube.kube.cel.language.syntax import CompileError
from decube.kube.cel.language.values import EvaluationError, MapWithCustomOperators
from decube.kube.field_errors import FieldErrorList

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from decube.kube.cel.language.values import Value
    from decube.kube.metadata import Object

_EXPRESSION_BYTES_MAX: Final = 10 * 1024
_FIELDS: Final = {
    "driver": types.STRING,
    "allowMultipleAllocations": types.BOOL,
    "attributes": types.map_type_of(types.STRING, types.map_type_of(types.STRING, types.DYN)),
    "capacity": types.map_type_of(types.STRING, types.map_type_of(types.STRING, QUANTITY)),
}
_ENVIRONMENT: Final = BASE_ENVIRONMENT.with_variables(
    {"device": types.struct_type("kubernetes.DRADevice", _FIELDS.get)}
)
_ENTRIES_MAX: Final = 32
_STRING_LENGTH_MAX: Final = 64
_VALUE_DEPTH: Final = 4
"""The length of a path such as `device.attributes[domain].name`."""


class InvalidSelector(Exception):
    """A device selector does not compile, or has no boolean result."""


class _MapByDomain(MapWithCustomOperators):
    __slots__ = ()

    def __missing__(self, _domain: Value) -> Value:
        return {}


def compile_device_selector(expression: str) -> tuple[Program, int]:
    """Return the program of a selector, and its worst-case cost. Raises `InvalidSelector`."""
    try:
        checked = parse_and_type_check(expression, _ENVIRONMENT)
        program = Program(checked)
    except (CompileError, EvaluationError) as error:
        raise InvalidSelector(f"compilation failed: {error}") from None
    if program.result_type not in (types.BOOL, types.DYN):
        found = program.result_type.full_name
        raise InvalidSelector(f"must evaluate to bool or the unknown type, not {found}")
    return program, checked.estimate_cost(_size_of_path)


def find_device_selector_errors(expressions: Iterable[tuple[str, str]]) -> FieldErrorList:
    """Validate selectors, given as pairs of a field path and an expression."""
    errors = FieldErrorList()
    for path, expression in expressions:
        if len(expression.encode()) > _EXPRESSION_BYTES_MAX:
            errors.too_long(path, _EXPRESSION_BYTES_MAX)
            continue
        try:
            _, cost = compile_device_selector(expression)
        except InvalidSelector as error:
            errors.invalid(path, expression, str(error))
        else:
            if cost > CALL_COST_MAX:
                errors.forbidden(path, "too complex, exceeds cost limit")
    return errors


def device_to_cel_value(driver: str, device: Object) -> Value:
    """Return the variable `device` for a device of a ResourceSlice. Raises `EvaluationError`."""
    return {
        "driver": driver,
        "allowMultipleAllocations": bool(device.get("allowMultipleAllocations")),
        "attributes": _group_by_domain(driver, device.get("attributes"), _attribute_value),
        "capacity": _group_by_domain(
            driver, device.get("capacity"), lambda item: parse_quantity_value(item["value"])
        ),
    }


def _group_by_domain(
    driver: str, entries: dict[str, Object] | None, convert: Callable[[Object], Value]
) -> Value:
    domains = _MapByDomain()
    for name, entry in (entries or {}).items():
        domain, _, identifier = name.rpartition("/")
        domains.setdefault(domain or driver, {})[identifier] = convert(entry)
    return domains


def _attribute_value(attribute: Object) -> Value:
    if "version" in attribute:
        return parse_semver(attribute["version"])
    for field in ("int", "bool", "string"):
        if field in attribute:
            return attribute[field]
    raise EvaluationError("unsupported attribute value")


def _size_of_path(path: Sequence[str]) -> SizeRange | None:
    if not path or path[0] != "device":
        return None
    is_string = len(path) >= _VALUE_DEPTH or path[-1] in ("driver", "@keys")
    return SizeRange(0, _STRING_LENGTH_MAX if is_string else _ENTRIES_MAX)
