"""Checks of the cluster secret: who can read it, and whether it matches the store everywhere."""

from __future__ import annotations

import os
import stat
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.config.keys import keys
from decube.doctor.findings import Check, Result, ok_unless
from decube.doctor.redaction import secret_values
from decube.installation.local_server import fetch_public
from decube.keyring.row import secret_id
from decube.keyring.sources import SecretSources
from decube.kit.errors import Invalid, Unavailable
from decube.kit.text import count_of

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from decube.doctor.target import Target

KEYRING_PROBLEM: Final = "the keyring is not usable"
"""How the health of a server begins whose secret does not match the store."""
_COPY_REMEDY: Final = (
    "copy the output of `decube cluster-secret show --all` from a healthy server into that file; "
    "see `decube manual cluster-secret`"
)


def secret_sources(target: Target) -> SecretSources | None:
    """Return where the server has its secret, None without a server or its settings."""
    if target.server is None or target.settings is None or target.is_restricted:
        return None
    return SecretSources(target.settings, target.server.directory)


def secret_files(target: Target) -> list[Path]:
    """Return the existing files of this machine that contain credentials."""
    files = [target.agent_kubeconfig]
    if target.server is not None:
        files += [target.server.kubeconfig, target.server.directory / "local-token"]
        files += sorted(target.server.directory.glob("kubernetes/*.key"))
    if sources := secret_sources(target):
        files += [sources.secret_file, sources.identity_file, sources.jobs_file]
    if target.installation is not None:
        files += [target.layout.executor_token, target.layout.environment]
    return [file for file in files if file is not None and os.access(file, os.F_OK)]


def check_permissions(target: Target) -> Iterator[Result]:
    """Report files with secrets that every user can read."""
    files = secret_files(target)
    if target.loaded is not None and target.config_file is not None:
        origins = target.loaded.origins
        if any(
            key.secret and target.config_file.name in origins[path] for path, key in keys().items()
        ):
            files.append(target.config_file)
    problems = (
        Result("error", f"every user of this machine can read {file}", f"chmod o-rwx {file}")
        for file in files
        if file.stat().st_mode & stat.S_IROTH and _has_secret(target, file)
    )
    if files:
        yield from ok_unless(problems, f"other users cannot read {count_of(len(files), 'file')}")


def _has_secret(target: Target, file: Path) -> bool:
    """Return False for a file of variables that are all harmless, such as those of a proxy."""
    return file != target.layout.environment or bool(secret_values(target.environment))


def check_store(target: Target) -> Iterator[Result]:
    """Check that the secret is readable, and decrypts the keyring."""
    sources = secret_sources(target)
    if sources is None:
        return
    try:
        secrets = sources.read().secrets
    except Invalid as error:
        yield Result("error", error.message, _COPY_REMEDY)
        return
    if target.health is not None and KEYRING_PROBLEM in target.health:
        yield Result("error", f"{sources.origin} does not match the store", _COPY_REMEDY)
    elif secrets and target.health is not None:
        yield Result("ok", f"the secret {secret_id(secrets[0])} matches the store")
    elif secrets:
        message = (
            f"only a running server compares the secret {secret_id(secrets[0])} with the store"
        )
        yield Result("skipped", message)
    elif sources.identity_file.with_name("ca.crt").exists() and not sources.identity_file.exists():
        remedy = f"put your copy there before the server next starts, or {_COPY_REMEDY}"
        yield Result("error", f"the cluster secret is missing from {sources.origin}", remedy)


def check_other_servers(target: Target) -> Iterator[Result]:
    """Check that the other servers can decrypt the keyring, which they report in their health."""
    reasons = {}
    for name, url in target.api.other_servers().items() if target.api else ():
        with suppress(Unavailable):  # `network/servers` reports it.
            reasons[name] = str(fetch_public(f"{url}/health").fields.get("reason", ""))
    remedy = "copy the file with the cluster secret from this server to that one"
    problems = (
        Result("error", f"{name} has another secret: {reason}", remedy)
        for name, reason in reasons.items()
        if KEYRING_PROBLEM in reason
    )
    if reasons:
        yield from ok_unless(problems, f"it is the same on {', '.join(reasons)}")


CHECKS: Final = (
    Check("secret/permissions", check_permissions, lambda target: not target.is_restricted),
    Check("secret/store", check_store),
    Check("secret/servers", check_other_servers),
)
