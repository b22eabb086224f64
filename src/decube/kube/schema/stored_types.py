"""msgspec types that check stored objects against the API schema while msgspec decodes them.

They accept everything that the API stores, and unknown fields from other releases. They reject
wrong types, malformed quantities and timestamps, and missing fields that the API always writes and
that controllers or admission rely on.
"""

from __future__ import annotations

from datetime import datetime
from functools import cache
from typing import Annotated, Any, Final

import msgspec

from decube.kit.errors import Invalid
from decube.kube.schema.types import GoStructField, json_fields_of_struct
from decube.model.selector import read_selector


class _PartialJsonSchemaProps(msgspec.Struct, rename="camel", gc=False):
    """A CRD's `JSONSchemaProps`, declared by hand because the type is recursive."""

    type: str = ""
    required: tuple[str, ...] = ()
    properties: dict[str, _PartialJsonSchemaProps] = {}
    items: _PartialJsonSchemaProps | tuple[_PartialJsonSchemaProps, ...] = ()
    additional_properties: _PartialJsonSchemaProps | bool = False
    all_of: tuple[_PartialJsonSchemaProps, ...] = ()
    any_of: tuple[_PartialJsonSchemaProps, ...] = ()
    one_of: tuple[_PartialJsonSchemaProps, ...] = ()


_QUANTITY: Final = r"^[+-]?(?:\d+\.?\d*|\.\d+)(?:[numkMGTPE]|[KMGTPE]i|[eE][+-]?\d+)?\Z"
_TIME: Final = Annotated[datetime, msgspec.Meta(tz=True)]
_FIXED_TYPES: Final[dict[str, Any]] = {
    "string": str,
    "bool": bool,
    "int32": Annotated[int, msgspec.Meta(ge=-(2**31), lt=2**31)],
    "int64": Annotated[int, msgspec.Meta(ge=-(2**63), le=2**63 - 1)],
    "float64": float,
    "bytes": Annotated[str, msgspec.Meta(pattern=r"^[A-Za-z0-9+/=\r\n]*\Z")],
    "quantity": Annotated[str, msgspec.Meta(pattern=_QUANTITY)],
    "int-or-string": int | str,
    "time": _TIME | None,
    "micro-time": _TIME | None,
    "duration": str,
    "raw": msgspec.Raw,
    "apiextensions/v1.JSONSchemaProps": _PartialJsonSchemaProps,
}
_ADMISSION: Final = "admissionregistration/v1."
_RULE: Final = ("apiGroups", "apiVersions", "operations", "resources")
_WEBHOOK: Final = ("name", "clientConfig", "admissionReviewVersions", "sideEffects")
_REQUIRED: Final = {
    "meta/v1.OwnerReference": ("apiVersion", "kind", "name"),
    "apiextensions/v1.CustomResourceDefinition": ("status",),
    "apiextensions/v1.CustomResourceDefinitionSpec": ("group", "names", "scope", "versions"),
    "apiextensions/v1.CustomResourceDefinitionStatus": ("acceptedNames",),
    "core/v1.Node": ("status",),
    "core/v1.PersistentVolumeSpec": ("accessModes", "capacity", "volumeMode"),
    "core/v1.LimitRangeItem": ("type",),
    "scheduling/v1.PriorityClass": ("value",),
    "core/v1.Taint": ("key", "effect"),
    "core/v1.NodeCondition": ("status",),
    "core/v1.NodeAddress": ("address",),
    "core/v1.PodCondition": ("status",),
    f"{_ADMISSION}RuleWithOperations": _RULE,
    f"{_ADMISSION}NamedRuleWithOperations": _RULE,
    f"{_ADMISSION}MutatingWebhook": _WEBHOOK,
    f"{_ADMISSION}ValidatingWebhook": _WEBHOOK,
    f"{_ADMISSION}MutatingAdmissionPolicySpec": ("matchConstraints",),
    f"{_ADMISSION}ValidatingAdmissionPolicySpec": ("matchConstraints",),
    f"{_ADMISSION}MutatingAdmissionPolicyBindingSpec": ("policyName",),
    f"{_ADMISSION}ValidatingAdmissionPolicyBindingSpec": ("policyName",),
}
"""Required fields in addition to each `spec` and to the keys of list items."""


class _ValidatedLabelSelector(msgspec.Struct, rename="camel"):
    """The label selector of a stored webhook or admission policy. Decoding validates its syntax."""

    match_labels: dict[str, str] = {}
    match_expressions: list[dict[str, Any]] = []

    def __post_init__(self) -> None:
        try:
            read_selector(msgspec.to_builtins(self))
        except Invalid as error:
            raise ValueError(error.message) from error


@cache
def msgspec_type_for_struct(struct: str, list_key: str = "") -> type[msgspec.Struct]:
    """Return the msgspec type that checks the stored JSON of a Kubernetes API struct.

    If the struct is a list item, `list_key` is the list's `patchMergeKey`, such as `name`.
    """
    fields: list[Any] = []
    for name, field in json_fields_of_struct(struct).items():
        value_type = _msgspec_type_for_go_type(field.type, field.patch_merge_key)
        if struct.startswith(_ADMISSION) and field.type == "meta/v1.LabelSelector":
            value_type = _ValidatedLabelSelector
        elif name == "inlineVolumeSpec":  # unlike the spec of a volume, it has no defaults
            value_type = dict[str, msgspec.Raw]
        is_key = name in ("spec", list_key) and not (field.has_omitempty or field.is_pointer)
        if is_key or name in _REQUIRED.get(struct, ()):
            fields.append((_python_attribute_name(name), value_type))
        else:
            optional_type = value_type | None if _field_can_be_null(name, field) else value_type
            fields.append((_python_attribute_name(name), optional_type, None))
    names = {_python_attribute_name(name): name for name in json_fields_of_struct(struct)}
    return msgspec.defstruct(struct, fields, kw_only=True, gc=False, rename=names)


def _python_attribute_name(name: str) -> str:
    return "".join(char if char.isalnum() else "_" for char in name)


def _field_can_be_null(name: str, field: GoStructField) -> bool:
    """Return whether the API stores `null` for a field without a value."""
    is_collection = field.type.startswith(("[]", "map ", "message ", "bytes"))
    is_nullable = not field.has_omitempty and (is_collection or field.is_pointer)
    return field.type != "raw" and (is_nullable or name == "managedFields")


def _msgspec_type_for_go_type(name: str, list_key: str = "") -> Any:  # noqa: ANN401 - a type for msgspec
    name = name.removeprefix("message ")
    if name.startswith("[]"):
        return list[_msgspec_type_for_go_type(name[2:], list_key)]  # type: ignore[misc]
    if name.startswith("map "):
        # Go writes a missing list as `null`.
        value_type = _msgspec_type_for_go_type(name[4:])
        is_nullable = name[4:].startswith(("[]", "message ", "bytes"))
        return dict[str, value_type | None if is_nullable else value_type]  # type: ignore[misc]
    return _FIXED_TYPES[name] if name in _FIXED_TYPES else msgspec_type_for_struct(name, list_key)
