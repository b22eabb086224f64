"""Validates where the secrets of a job come from. No I/O.

A reference has no namespace and no address, so it cannot leave the job's namespace or the
server's Vault. `secret_sources/policy.py` decides who may publish it.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from decube.kit.errors import Invalid
from decube.model.names import Name, quoted
from decube.model.vault_paths import vault_path_error

if TYPE_CHECKING:
    from decube.jobs.types import SecretName

_SHARED_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,62}")
_KUBERNETES_NAME: Final = re.compile(r"[a-z0-9][a-z0-9.-]{0,252}")
_KEY_LENGTH_MAX: Final = 253


def validate_shared_name(name: str, field: str = "name") -> Name:
    """Validate the name of a shared secret, without its namespace. Raises `Invalid`."""
    if not _SHARED_NAME.fullmatch(name):
        raise Invalid(
            f"{field} {quoted(name)} is not the name of a shared secret: use up to 63 letters, "
            "digits, -, _ and ., without a namespace",
            field=field,
        )
    return Name(name)


def validate_source(secret: SecretName) -> None:
    """Validate the source of a secret, if it has one. Raises `Invalid`."""
    field = f"env_vars.secrets.{secret.name}"
    if sum(map(bool, (secret.shared, secret.kubernetes, secret.vault))) > 1:
        raise Invalid(f"{field} can have only one of shared, kubernetes and vault", field=field)
    if secret.shared:
        validate_shared_name(secret.shared, f"{field}.shared")
    if secret.kubernetes:
        if not _KUBERNETES_NAME.fullmatch(name := secret.kubernetes.name):
            raise Invalid(
                f"{field}.kubernetes.name {quoted(name)} is not the name of a Secret in the "
                "job's namespace",
                field=f"{field}.kubernetes.name",
            )
        _validate_key(secret.kubernetes.key, f"{field}.kubernetes.key")
    if secret.vault:
        if reason := vault_path_error(path := secret.vault.path):
            field += ".vault.path"
            raise Invalid(f"{field} {quoted(path)} {reason}", field=field)
        _validate_key(secret.vault.key, f"{field}.vault.key")


def _validate_key(key: str, field: str) -> None:
    if not 0 < len(key) <= _KEY_LENGTH_MAX or not key.isprintable():
        raise Invalid(f"{field} must have 1 to {_KEY_LENGTH_MAX} printable characters", field=field)
