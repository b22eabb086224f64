"""Keeps the earlier default of a setting on the servers that relied on it.

The first start of a release writes the file `earlier-defaults.json` into the data directory. It has
each key of `CHANGED_DEFAULTS`: with the earlier value if a server had run there and used it, else
with null. These values rank below all other sources of settings, and each causes a warning, until
the operator sets the key to any value.

The configuration file is not the place for them: it may be read-only or generated, and after a
rollback the earlier release would reject a new key.
"""

from __future__ import annotations

import os
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec

from decube.config.data_files import DEFAULTS_FILE, SERVER_LOCK_FILE
from decube.config.keys import keys
from decube.config.load import DEFAULT, KeptDefault
from decube.config.store_addresses import needs_default_sslmode
from decube.config.values import RawValue, convert_raw_value
from decube.kit.errors import Invalid
from decube.kit.files import replace_file_durably
from decube.kit.text import read_text

if TYPE_CHECKING:
    from collections.abc import Callable

    from decube.config.load import LoadedSettings
    from decube.config.settings import Settings

EARLIER: Final = "the default of an earlier release"
"""The origin of a kept value."""
SECRET_LENGTH_MIN: Final = 16

type Record = dict[str, str | None]


class ChangedDefault(NamedTuple):
    """A key whose default has changed. The last three fields are those of `KeptDefault`."""

    key: str
    earlier: str
    is_in_use: Callable[[Settings], bool]
    risk: str
    remedy: str
    needs_access_control: bool = False


def has_short_secret(settings: Settings) -> bool:
    """Return whether the settings have a cluster secret that is too short to be the current one."""
    secret = settings.cluster.secret
    if settings.cluster.secret_file:
        from decube.config.secret_file import parse_lines  # noqa: PLC0415 - rarely needed

        with suppress(OSError, ValueError, RuntimeError):  # The keyring reports an unusable file.
            file = Path(settings.cluster.secret_file).expanduser()
            # A pipe can be read only once.
            secret = (
                next(iter(parse_lines(read_text(file)).confirmed), "") if file.is_file() else ""
            )
    return 0 < len(secret.strip()) < SECRET_LENGTH_MIN


def require_long_secret(settings: Settings) -> None:
    """Raise `Invalid` for a short secret: with a snapshot, one can guess without a limit."""
    if settings.cluster.allow_short_secret or not has_short_secret(settings):
        return
    key = "cluster.secret" if settings.cluster.secret else "cluster.secret_file"
    raise Invalid(
        f"{key}: the secret needs at least {SECRET_LENGTH_MIN} random characters",
        field=key,
        hint="use the output of `openssl rand -hex 32`; if the store already has the short secret, "
        "set cluster.allow_short_secret until you have rotated it",
    )


CHANGED_DEFAULTS: Final = (
    ChangedDefault(
        "access.token_ttl",
        "0",
        lambda _: True,
        risk="new tokens of users never expire",
        remedy="set it to 90d",
        needs_access_control=True,
    ),
    ChangedDefault(
        "cluster.allow_short_secret",
        "true",
        has_short_secret,
        risk="the cluster secret is so short that it can be guessed",
        remedy="replace the secret as in `decube manual cluster-secret#rotate-it`",
    ),
    ChangedDefault(
        "store.default_sslmode",
        "prefer",
        needs_default_sslmode,
        risk="the connection to PostgreSQL may be unverified, or without encryption",
        remedy="add sslmode=verify-full to store.url",
    ),
)


def read_record(settings: Settings, directory: Path) -> Record:
    """Return the record of a data directory, with the keys that its next start adds.

    Raises `Invalid`. A server reads it before it locks the directory.
    """
    file = directory / DEFAULTS_FILE
    try:
        record = msgspec.json.decode(file.read_bytes(), type=Record)
    except FileNotFoundError, NotADirectoryError, PermissionError:
        record = {}  # The start of a server reports an unusable directory.
    except (OSError, ValueError) as error:
        raise Invalid(
            f"cannot read {file}: {error}",
            hint="delete it, and run `decube doctor` after the start",
        ) from error
    was_used = os.path.lexists(directory / SERVER_LOCK_FILE)  # Every release leaves it.
    for change in CHANGED_DEFAULTS:
        is_kept = was_used and change.is_in_use(settings)
        record.setdefault(change.key, change.earlier if is_kept else None)
    return record


def write_record(record: Record, directory: Path) -> None:
    """Write the record into a locked data directory, unless it is there."""
    file, content = directory / DEFAULTS_FILE, msgspec.json.encode(record) + b"\n"
    with suppress(OSError):  # A server with a full disk must start.
        if not os.path.lexists(file) or file.read_bytes() != content:
            replace_file_durably(file, content)


def with_earlier_defaults(loaded: LoadedSettings, record: Record) -> LoadedSettings:
    """Return the settings with the recorded value of each key that is not set. Raises `Invalid`."""
    settings, origins, kept = loaded.settings, dict(loaded.origins), []
    for change in CHANGED_DEFAULTS:
        is_kept = record[change.key] is not None and origins[change.key] == DEFAULT
        if is_kept and change.is_in_use(settings):
            value = convert_raw_value(keys()[change.key], RawValue(change.earlier, EARLIER))
            settings = _with_value(settings, change.key, value)
            origins[change.key] = EARLIER
            kept.append(
                KeptDefault(change.key, change.risk, change.remedy, change.needs_access_control)
            )
    return replace(loaded, settings=settings, origins=origins, kept_defaults=tuple(kept))


def as_in_directory(loaded: LoadedSettings, directory: Path) -> LoadedSettings:
    """Return the settings that a server has in a data directory. Raises `Invalid`."""
    return with_earlier_defaults(loaded, read_record(loaded.settings, directory))


def _with_value(section: Any, path: str, value: object) -> Any:  # noqa: ANN401 - any section
    name, _, rest = path.partition(".")
    inner = _with_value(getattr(section, name), rest, value) if rest else value
    return msgspec.structs.replace(section, **{name: inner})
