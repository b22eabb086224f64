"""Defaulting and validation of `env`, `envFrom` and downward API references."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any, Final

from decube.kube.resource_lists import HUGE_PAGES_PREFIX
from decube.kube.validation import formats
from decube.kube.validation.values import (
    validate_path_has_no_backsteps,
    validate_required_string_format,
    validate_string_format,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from decube.kube.api import (
        ConfigMapKeySelector,
        Container,
        EnvVar,
        EphemeralContainer,
        FileKeySelector,
        ObjectFieldSelector,
        ResourceFieldSelector,
        SecretKeySelector,
        Volume,
    )
    from decube.kube.field_errors import FieldErrorList

_ENV_FIELD_PATHS: Final = frozenset(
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
VOLUME_FIELD_PATHS: Final = frozenset(
    {
        "metadata.name",
        "metadata.namespace",
        "metadata.labels",
        "metadata.annotations",
        "metadata.uid",
    }
)
"""The values of `fieldRef.fieldPath` that a downward API volume supports."""
_ALL_FIELD_PATHS: Final = _ENV_FIELD_PATHS | VOLUME_FIELD_PATHS
_RESOURCES: Final = ("cpu", "memory", "ephemeral-storage")
_RESOURCE_FIELDS: Final = frozenset(
    f"{field}.{resource}" for field in ("limits", "requests") for resource in _RESOURCES
)
_MEMORY_DIVISORS: Final = ("1", *(f"1{unit}{binary}" for binary in ("", "i") for unit in "kMGTPE"))
_DIVISORS: Final = {
    "cpu": ("1m", "1"),
    "memory": tuple(size.replace("ki", "Ki") for size in _MEMORY_DIVISORS),
}
_ENV_VAR_NAME: Final = re.compile(r"[ -<>-~]+")
_RESOURCE_DISPLAY_NAMES: Final = {"ephemeral-storage": "local ephemeral storage"}


def set_env_defaults(container: Container | EphemeralContainer) -> None:
    """Set the defaults of a container's `env`."""
    for variable in container.get("env", ()):
        if source := variable.get("valueFrom"):
            if "fieldRef" in source:
                source["fieldRef"].setdefault("apiVersion", "v1")
            if "fileKeyRef" in source:
                source["fileKeyRef"].setdefault("optional", False)


def _env_var_name_error(name: str) -> str:
    """Return the error message for the name of an environment variable, "" if it is valid."""
    if _ENV_VAR_NAME.fullmatch(name):
        return ""
    return (
        "a valid environment variable name must consist only of printable ASCII characters other "
        "than '='"
    )


def _env_from_ref_name_error(name: str) -> str:
    """Return why a ConfigMap or Secret name in `envFrom` is invalid, or "". It may end in `-`."""
    return formats.subdomain(f"{name[:-2]}a" if len(name) > 1 and name.endswith("-") else name)


def validate_env(
    container: Container | EphemeralContainer,
    volumes: Mapping[str, Volume],
    path: str,
    errors: FieldErrorList,
) -> None:
    """Validate a container's `env` and `envFrom`, like `ValidateEnv` and `ValidateEnvFrom`."""
    for index, variable in enumerate(container.get("env", ())):
        variable_path = f"{path}.env[{index}]"
        validate_required_string_format(
            variable["name"], _env_var_name_error, f"{variable_path}.name", errors
        )
        if "valueFrom" in variable:
            _validate_env_value_from(variable, volumes, f"{variable_path}.valueFrom", errors)
    for index, source in enumerate(container.get("envFrom", ())):
        source_path = f"{path}.envFrom[{index}]"
        if source.get("prefix"):
            validate_string_format(
                source["prefix"], _env_var_name_error, f"{source_path}.prefix", errors
            )
        references = 0
        for field in ("configMapRef", "secretRef"):
            if field in source:
                references += 1
                name_path = f"{source_path}.{field}.name"
                validate_required_string_format(
                    source[field].get("name"), _env_from_ref_name_error, name_path, errors
                )
        if not references:
            detail = "must specify one of: `configMapRef` or `secretRef`"
            errors.invalid(f"{path}.envFrom", "", detail)
        elif references > 1:
            detail = "may not have more than one field specified at a time"
            errors.invalid(f"{path}.envFrom", "", detail)


def _validate_env_value_from(
    variable: EnvVar, volumes: Mapping[str, Volume], path: str, errors: FieldErrorList
) -> None:
    source: Mapping[str, object] = variable["valueFrom"]
    present = [name for name in _SOURCE_VALIDATORS if name in source]
    for name in present:
        _SOURCE_VALIDATORS[name](source[name], f"{path}.{name}", errors)
    if not present:
        detail = (
            "must specify one of: `fieldRef`, `resourceFieldRef`, `configMapKeyRef`, "
            "`secretKeyRef` or `fileKeyRef`"
        )
        errors.invalid(path, "", detail)
    elif variable.get("value"):
        errors.invalid(path, "", "may not be specified when `value` is not empty")
    elif len(present) > 1:
        errors.invalid(path, "", "may not have more than one field specified at a time")
    if file := variable["valueFrom"].get("fileKeyRef"):
        # Like `validateFileKeyRefVolumes`.
        name, name_path = file["volumeName"], f"{path}.fileKeyRef.volumeName"
        if name not in volumes:
            errors.not_found(name_path, name)
        elif "emptyDir" not in volumes[name]:
            errors.invalid(name_path, name, "referenced volume must be of type emptyDir")


def validate_field_ref(
    reference: ObjectFieldSelector,
    path: str,
    errors: FieldErrorList,
    allowed: frozenset[str] = _ENV_FIELD_PATHS,
) -> None:
    """Validate a downward API `fieldRef`, like `validateObjectFieldSelector`."""
    field_path = reference["fieldPath"]
    if not field_path:
        errors.required(f"{path}.fieldPath")
        return
    name, bracket, key = field_path.partition("['")
    if bracket and key.endswith("']"):
        key = key.removesuffix("']")
        if name not in ("metadata.annotations", "metadata.labels"):
            detail = (
                f"error converting fieldPath: field label does not support subscript: {field_path}"
            )
            errors.invalid(f"{path}.fieldPath", field_path, detail)
        else:
            key = key.lower() if name.endswith("annotations") else key
            validate_string_format(key, formats.qualified_name_error, path, errors)
    elif field_path not in _ALL_FIELD_PATHS:
        detail = f"error converting fieldPath: field label not supported: {field_path}"
        errors.invalid(f"{path}.fieldPath", field_path, detail)
    elif field_path not in allowed:
        errors.unsupported(f"{path}.fieldPath", field_path, allowed)


def validate_resource_field_ref(
    reference: ResourceFieldSelector,
    path: str,
    errors: FieldErrorList,
    *,
    needs_container: bool = False,
) -> None:
    """Validate a `resourceFieldRef`, like `validateContainerResourceFieldSelector`."""
    name = reference["resource"]
    _, _, resource = name.partition(".")
    if needs_container and not reference.get("containerName"):
        errors.required(f"{path}.containerName")
    elif not name:
        errors.required(f"{path}.resource")
    elif name not in _RESOURCE_FIELDS and not resource.startswith(HUGE_PAGES_PREFIX):
        errors.unsupported(f"{path}.resource", name, _RESOURCE_FIELDS)
    divisor, allowed = reference.get("divisor", "0"), _DIVISORS.get(resource, _DIVISORS["memory"])
    if name and divisor != "0" and divisor not in allowed:
        listed = f"{' and '.join(allowed)}" if resource == "cpu" else ", ".join(allowed)
        display_name = _RESOURCE_DISPLAY_NAMES.get(resource, resource.partition("-")[0])
        detail = f"only divisor's values {listed} are supported with the {display_name} resource"
        errors.invalid(f"{path}.divisor", name, detail)


def _validate_config_map_or_secret_ref(
    reference: ConfigMapKeySelector | SecretKeySelector, path: str, errors: FieldErrorList
) -> None:
    """Validate a `configMapKeyRef` or `secretKeyRef`."""
    validate_string_format(reference.get("name", ""), formats.subdomain, f"{path}.name", errors)
    validate_required_string_format(
        reference["key"], formats.config_map_key_error, f"{path}.key", errors
    )


def _validate_file_key_ref(reference: FileKeySelector, path: str, errors: FieldErrorList) -> None:
    validate_required_string_format(reference["key"], _env_var_name_error, f"{path}.key", errors)
    validate_required_string_format(
        reference["volumeName"], formats.dns_label_error, f"{path}.volumeName", errors
    )
    if reference["path"]:
        validate_path_has_no_backsteps(reference["path"], f"{path}.path", errors)
    else:
        errors.required(f"{path}.path")


_SOURCE_VALIDATORS: Final[dict[str, Callable[[Any, str, FieldErrorList], None]]] = {
    "fieldRef": validate_field_ref,
    "resourceFieldRef": validate_resource_field_ref,
    "configMapKeyRef": _validate_config_map_or_secret_ref,
    "secretKeyRef": _validate_config_map_or_secret_ref,
    "fileKeyRef": _validate_file_key_ref,
}
