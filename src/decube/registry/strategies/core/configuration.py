"""The strategies of ConfigMaps, Secrets and ServiceAccounts."""

from __future__ import annotations

import base64
from typing import TYPE_CHECKING, Final

from decube.kit.documents.json_reader import decode_json
from decube.kube.api import ConfigMap, Secret, ServiceAccount
from decube.kube.field_errors import IMMUTABLE, FieldErrorList
from decube.kube.metadata import annotations_of
from decube.kube.service_accounts import ACCOUNT_NAME_ANNOTATION, TOKEN_SECRET_TYPE
from decube.kube.validation import formats
from decube.kube.validation.warnings.fields import deprecated_annotation_warnings
from decube.kube.validation.warnings.key_pairs import tls_key_pair_warnings
from decube.registry.strategies.base import StatuslessStrategy

if TYPE_CHECKING:
    from collections.abc import Iterator

_BYTES_MAX: Final = 1024 * 1024
_IMMUTABLE_DATA: Final = "field is immutable when `immutable` is set"
_DEPRECATED_ACCOUNT_ANNOTATIONS: Final = {
    "kubernetes.io/enforce-mountable-secrets": (
        "deprecated in v1.32+; prefer separate namespaces to isolate access to mounted secrets"
    )
}
_REQUIRED_KEYS_BY_TYPE: Final = {
    "kubernetes.io/dockercfg": (".dockercfg",),
    "kubernetes.io/dockerconfigjson": (".dockerconfigjson",),
    "kubernetes.io/ssh-auth": ("ssh-privatekey",),
    "kubernetes.io/tls": ("tls.crt", "tls.key"),
}


class ConfigMapStrategy(StatuslessStrategy[ConfigMap]):
    """The strategy of ConfigMaps."""

    def validate(self, config_map: ConfigMap, errors: FieldErrorList) -> None:
        """Validate a ConfigMap's keys, and that its values total at most 1 MiB."""
        data = config_map.get("data", {})
        _validate_data_keys(data, "data", errors)
        size = sum(map(len, map(str.encode, data.values())))
        if binary_data := config_map.get("binaryData"):
            _validate_data_keys(binary_data, "binaryData", errors)
            for key in data.keys() & binary_data.keys():
                errors.invalid(f"data[{key}]", key, "duplicate of key present in binaryData")
            size += _total_base64_decoded_size(binary_data)
        if size > _BYTES_MAX:
            errors.too_long("", _BYTES_MAX)

    def validate_against_old_object(
        self, config_map: ConfigMap, old: ConfigMap, errors: FieldErrorList
    ) -> None:
        """Validate that the data of an immutable ConfigMap is unchanged."""
        _validate_immutable_data(config_map, old, ("data", "binaryData"), errors)


class SecretStrategy(StatuslessStrategy[Secret]):
    """The strategy of Secrets."""

    def set_defaults(self, secret: Secret) -> None:
        """Default `type` to `Opaque`, and merge `stringData` into `data`."""
        secret.setdefault("type", "Opaque")
        if string_data := secret.pop("stringData", None):
            encoded = {
                key: base64.b64encode(value.encode()).decode() for key, value in string_data.items()
            }
            secret["data"] = {**secret.get("data", {}), **encoded}

    def validate(self, secret: Secret, errors: FieldErrorList) -> None:
        """Validate a Secret's keys and size, and that it has the keys that its `type` requires."""
        data, type_name = secret.get("data", {}), secret["type"]
        _validate_data_keys(data, "data", errors)
        if _total_base64_decoded_size(data) > _BYTES_MAX:
            errors.too_long("data", _BYTES_MAX)
        for key in _REQUIRED_KEYS_BY_TYPE.get(type_name, ()):
            if key not in data:
                errors.required(f"data[{key}]")
            elif key.startswith(".docker"):
                _validate_base64_json_object(data[key], f"data[{key}]", errors)
        if type_name == "kubernetes.io/basic-auth" and not data.keys() & {"username", "password"}:
            errors.required("data[username]")
            errors.required("data[password]")
        if type_name == TOKEN_SECRET_TYPE and not (
            annotations_of(secret).get(ACCOUNT_NAME_ANNOTATION)
        ):
            errors.required(f"metadata.annotations[{ACCOUNT_NAME_ANNOTATION}]")

    def validate_against_old_object(
        self, secret: Secret, old: Secret, errors: FieldErrorList
    ) -> None:
        """Validate that `type` is unchanged, and also the data of an immutable Secret."""
        if secret["type"] != old["type"]:
            errors.invalid("type", secret["type"], IMMUTABLE)
        _validate_immutable_data(secret, old, ("data",), errors)

    def warnings(self, secret: Secret) -> Iterator[str]:
        """Warn if the certificate and the private key of a TLS Secret do not match."""
        data = secret.get("data", {})
        if secret["type"] == "kubernetes.io/tls":
            pems = (base64.b64decode(data.get(key, "")) for key in ("tls.crt", "tls.key"))
            yield from tls_key_pair_warnings(*pems)


def _validate_data_keys(data: dict[str, str], path: str, errors: FieldErrorList) -> None:
    for key in data:
        if problem := formats.config_map_key_error(key):
            errors.invalid(f"{path}[{key}]", key, problem)


def _total_base64_decoded_size(data: dict[str, str]) -> int:
    """Return the total size in bytes of base64 values, without decoding them."""
    return sum(len(value) * 3 // 4 - value.count("=", -2) for value in data.values())


def _validate_base64_json_object(encoded: str, path: str, errors: FieldErrorList) -> None:
    try:
        is_object = isinstance(decode_json(base64.b64decode(encoded))[0], dict)
    except ValueError:
        is_object = False
    if not is_object:
        errors.invalid(path, "<secret contents redacted>", "the value is not a JSON object")


def _validate_immutable_data(
    obj: ConfigMap | Secret,
    old: ConfigMap | Secret,
    fields: tuple[str, ...],
    errors: FieldErrorList,
) -> None:
    if not old.get("immutable"):
        return
    if not obj.get("immutable"):
        errors.forbidden("immutable", _IMMUTABLE_DATA)
    for field in fields:
        if obj.get(field) != old.get(field):
            errors.forbidden(field, _IMMUTABLE_DATA)


class ServiceAccountStrategy(StatuslessStrategy[ServiceAccount]):
    """The strategy of ServiceAccounts."""

    def set_defaults(self, account: ServiceAccount) -> None:
        """Keep only the `name` of each entry in a ServiceAccount's `secrets`."""
        if "secrets" in account:
            account["secrets"] = [
                {"name": secret["name"]} if secret.get("name") else {}
                for secret in account["secrets"]
            ]

    def warnings_on_create(self, account: ServiceAccount) -> Iterator[str]:
        """Warn if a new ServiceAccount has a deprecated annotation."""
        return deprecated_annotation_warnings(account, _DEPRECATED_ACCOUNT_ANNOTATIONS)
