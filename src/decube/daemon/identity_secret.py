"""Reads the orchestrator's identity secret from its file."""

from __future__ import annotations

import secrets
from pathlib import Path
from typing import Final

from decube.kit.durable_files import replace_file
from decube.kit.errors import Invalid, system_reason
from decube.kit.exit_codes import ExitCode, StartFailure

_KEY: Final = "orchestrator.secret_key_file"
_LENGTH_MIN: Final = 32


def read_identity_secret(data_directory: Path, secret_file: str) -> str:
    """Read the secret, or create it. Raises `StartFailure`."""
    try:
        return _read(data_directory, secret_file)
    except Invalid as error:
        raise StartFailure(
            error.message,
            ExitCode.CERTIFICATE_UNUSABLE,
            hint="a file with one line of 32 or more random characters is a secret",
        ) from error


def _read(data_directory: Path, secret_file: str) -> str:
    path = Path(secret_file) if secret_file else data_directory / "kubernetes" / "secret.key"
    if not secret_file and not path.exists():
        path.parent.mkdir(mode=0o700, exist_ok=True)
        replace_file(path, secrets.token_urlsafe(48).encode() + b"\n")
    try:
        secret = path.read_text().strip()
    except (OSError, UnicodeDecodeError) as error:
        reason = system_reason(error) if isinstance(error, OSError) else "it is not text"
        raise Invalid(f"{_KEY}: cannot read {path}: {reason}", field=_KEY) from error
    if len(secret) < _LENGTH_MIN:
        raise Invalid(f"{_KEY}: {path} needs at least {_LENGTH_MIN} random characters", field=_KEY)
    return secret
