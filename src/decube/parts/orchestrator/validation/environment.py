"""The environment variables of containers, and references to fields of the pod."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any, Final

from decube.parts.orchestrator.validation import formats
from decube.parts.orchestrator.validation.values import check_form, check_name, check_no_way_up

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.parts.orchestrator.model.field_errors import FieldErrors
    from decube.parts.orchestrator.model.metadata import Object

_POD_FIELDS: Final = frozenset(
    {
        "metadata.name",
        "metadata.namespace",
        "metadata.uid",
        "spec.nodeName",
        "spec.serviceAccountName",
        "status.hostIP",
        "status.hostIPs",
        "status.podIP",
        "status.podIPs",
    }
)
FILE_FIELDS: Final = frozenset(
    {
        "metadata.name",
        "metadata.namespace",
        "metadata.labels",
        "metadata.annotations",
        "metadata.uid",
    }
)
"""The fields that a volume can show as files."""
_KNOWN_FIELDS: Final = _POD_FIELDS | FILE_FIELDS
_KINDS: Final = ("cpu", "memory", "ephemeral-storage")
_AMOUNTS: Final = frozenset(f"{side}.{kind}" for side in ("limits", "requests") for kind in _KINDS)
_SIZES: Final = ("1", *(f"1{mark}{end}" for end in ("", "i") for mark in "kMGTPE"))
_DIVISORS: Final = {
    "cpu": ("1m", "1"),
    "memory": tuple(size.replace("ki", "Ki") for size in _SIZES),
}
_TITLES: Final = {"ephemeral-storage": "local ephemeral storage"}


def default_environment(container: Object) -> None:
    """Set the defaults of a container's variables."""
    for variable in container.get("env", ()):
        if source := variable.get("valueFrom"):
            if "fieldRef" in source:
                source["fieldRef"].setdefault("apiVersion", "v1")
            if "fileKeyRef" in source:
                source["fileKeyRef"].setdefault("optional", False)


def variable_name(text: str) -> str:
    """Return what is wrong with the name of a variable."""
    if re.fullmatch(r"[ -<>-~]+", text):
        return ""
    return (
        "a valid environment variable name must consist only of printable ASCII characters other "
        "than '='"
    )


def check_environment(container: Object, at: str, causes: FieldErrors) -> None:
    """Check the variables of a container."""
    for number, variable in enumerate(container.get("env", ())):
        field = f"{at}.env[{number}]"
        check_name(variable["name"], variable_name, f"{field}.name", causes)
        if "valueFrom" in variable:
            _check_source(variable, f"{field}.valueFrom", causes)
    for number, source in enumerate(container.get("envFrom", ())):
        field = f"{at}.envFrom[{number}]"
        if source.get("prefix"):
            check_form(source["prefix"], variable_name, f"{field}.prefix", causes)
        found = [name for name in ("configMapRef", "secretRef") if name in source]
        for name in found:
            place = f"{field}.{name}.name"
            check_name(source[name].get("name"), formats.subdomain, place, causes)
        if not found:
            text = "must specify one of: `configMapRef` or `secretRef`"
            causes.invalid(f"{at}.envFrom", "", text)
        elif len(found) > 1:
            text = "may not have more than one field specified at a time"
            causes.invalid(f"{at}.envFrom", "", text)


def _check_source(variable: Object, at: str, causes: FieldErrors) -> None:
    source = variable["valueFrom"]
    found = [name for name in _SOURCES if name in source]
    for name in found:
        _SOURCES[name](source[name], f"{at}.{name}", causes)
    if not found:
        text = (
            "must specify one of: `fieldRef`, `resourceFieldRef`, `configMapKeyRef`, "
            "`secretKeyRef` or `fileKeyRef`"
        )
        causes.invalid(at, "", text)
    elif variable.get("value"):
        causes.invalid(at, "", "may not be specified when `value` is not empty")
    elif len(found) > 1:
        causes.invalid(at, "", "may not have more than one field specified at a time")


def check_field(
    reference: Object, at: str, causes: FieldErrors, choices: frozenset[str] = _POD_FIELDS
) -> None:
    """Check a reference to a field of the pod."""
    path = reference["fieldPath"]
    if not path:
        causes.required(f"{at}.fieldPath")
        return
    name, bracket, key = path.partition("['")
    if bracket and key.endswith("']"):
        key = key.removesuffix("']")
        if name not in ("metadata.annotations", "metadata.labels"):
            text = f"error converting fieldPath: field label does not support subscript: {path}"
            causes.invalid(f"{at}.fieldPath", path, text)
        else:
            text = key.lower() if name.endswith("annotations") else key
            check_form(text, formats.qualified_name, at, causes)
    elif path not in _KNOWN_FIELDS:
        text = f"error converting fieldPath: field label not supported: {path}"
        causes.invalid(f"{at}.fieldPath", path, text)
    elif path not in choices:
        causes.unsupported(f"{at}.fieldPath", path, choices)


def check_amount_reference(
    reference: Object, at: str, causes: FieldErrors, *, needs_container: bool = False
) -> None:
    """Check a reference to an amount that a container requests or may use."""
    name = reference["resource"]
    _, _, kind = name.partition(".")
    if needs_container and not reference.get("containerName"):
        causes.required(f"{at}.containerName")
    elif not name:
        causes.required(f"{at}.resource")
    elif name not in _AMOUNTS and not kind.startswith("hugepages-"):
        causes.unsupported(f"{at}.resource", name, _AMOUNTS)
    divisor, choices = reference.get("divisor", "0"), _DIVISORS.get(kind, _DIVISORS["memory"])
    if name and divisor != "0" and divisor not in choices:
        shown = f"{' and '.join(choices)}" if kind == "cpu" else ", ".join(choices)
        title = _TITLES.get(kind, kind.partition("-")[0])
        text = f"only divisor's values {shown} are supported with the {title} resource"
        causes.invalid(f"{at}.divisor", name, text)


def _check_key(reference: Object, at: str, causes: FieldErrors) -> None:
    """Check a reference to a key of a ConfigMap or Secret."""
    check_form(reference.get("name", ""), formats.subdomain, f"{at}.name", causes)
    check_name(reference["key"], formats.data_key, f"{at}.key", causes)


def _check_file(reference: Object, at: str, causes: FieldErrors) -> None:
    check_name(reference["key"], variable_name, f"{at}.key", causes)
    check_name(reference["volumeName"], formats.dns_label, f"{at}.volumeName", causes)
    if reference["path"]:
        check_no_way_up(reference["path"], f"{at}.path", causes)
    else:
        causes.required(f"{at}.path")


_SOURCES: Final[dict[str, Callable[[dict[str, Any], str, FieldErrors], None]]] = {
    "fieldRef": check_field,
    "resourceFieldRef": check_amount_reference,
    "configMapKeyRef": _check_key,
    "secretKeyRef": _check_key,
    "fileKeyRef": _check_file,
}
