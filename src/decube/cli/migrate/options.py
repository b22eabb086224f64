"""The options of `decube migrate`: source, target, and what to copy."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

import msgspec
from cyclopts import Parameter

from decube.cli.arguments import BYTES
from decube.cli.parsing.values import ALLOW_EMPTY
from decube.cli.terminal.inputs import prompt_hidden
from decube.kit.errors import Invalid, Unavailable, system_reason
from decube.kit.text import read_text

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.store.migration.options import MigrationOptions
    from decube.store.remote import RemoteOptions

# An outage of this length only delays a migration.
_REQUEST_S_MAX: Final = 60.0
_CONNECT_S_MAX: Final = 5.0
_ROOT = "root"
_CA_HELP = "CA of the server (PEM); by default the CAs of this system."
_USER_HELP = "User of an etcd with authentication. It needs the role root."
_PASSWORD_HELP = "File with the password; without it, the password is asked for."  # noqa: S105


@Parameter(name="*")
@dataclass(frozen=True, kw_only=True)
class MigrationScope:
    """The keys and users to migrate, and whether to switch over."""

    prefix: Annotated[bytes, BYTES, Parameter(help="Only keys with this prefix.")] = b""
    to_prefix: Annotated[
        bytes | None, BYTES, Parameter(help="The prefix at the target, instead of --prefix.")
    ] = None
    passwords: Annotated[
        Path | None, Parameter(help="File with USER:PASSWORD lines for the users of the source.")
    ] = None
    without_users: Annotated[bool, Parameter(negative=(), help="Leave users and roles out.")] = (
        False
    )
    without_revision: Annotated[
        bool,
        Parameter(
            negative=(),
            help="Do not raise the target's revision. Restart all clients after the switch.",
        ),
    ] = False
    copy_only: Annotated[
        bool, Parameter(negative=(), help="Stop before the switch. The next start continues.")
    ] = False
    writers_stopped: Annotated[
        bool,
        Parameter(
            negative=(),
            help="You stop all writers yourself: the source is not made read-only for the switch.",
        ),
    ] = False

    def to_migration_options(self, passwords: Mapping[str, str]) -> MigrationOptions:
        """Return the options of the migration."""
        from decube.store.migration.options import MigrationOptions
        from decube.store.migration.source import PrefixMapping

        to_prefix = self.prefix if self.to_prefix is None else self.to_prefix
        return MigrationOptions(
            prefixes=PrefixMapping(self.prefix, to_prefix),
            passwords=None if self.prefix or self.without_users else passwords,
            makes_read_only=not (self.prefix or self.writers_stopped),
            switches=not self.copy_only,
            raises_revision=not self.without_revision,
        )


@Parameter(name="*")
@dataclass(frozen=True, kw_only=True)
class SourceOptions:
    """The connection options of the source store."""

    from_url: Annotated[
        str, Parameter(name="--from", help="URL of the source; several by commas.", group="Source")
    ]
    from_cacert: Annotated[Path | None, Parameter(help=_CA_HELP, group="Source")] = None
    from_cert: Annotated[
        Path | None, Parameter(help="Client certificate (PEM).", group="Source")
    ] = None
    from_key: Annotated[
        Path | None, Parameter(help="Private key (PEM) of --from-cert.", group="Source")
    ] = None
    from_user: Annotated[str, Parameter(help=_USER_HELP, group="Source"), ALLOW_EMPTY] = ""
    from_password_file: Annotated[Path | None, Parameter(help=_PASSWORD_HELP, group="Source")] = (
        None
    )

    def to_client_options(self) -> RemoteOptions:
        """Return the client options for the source."""
        files = (self.from_cacert, self.from_cert, self.from_key)
        return _build_client_options(
            "from", self.from_url, files, self.from_user, self.from_password_file
        )


@Parameter(name="*")
@dataclass(frozen=True, kw_only=True)
class TargetOptions:
    """The connection options of the target store."""

    to_url: Annotated[
        str, Parameter(name="--to", help="URL of the target; several by commas.", group="Target")
    ]
    to_cacert: Annotated[Path | None, Parameter(help=_CA_HELP, group="Target")] = None
    to_cert: Annotated[Path | None, Parameter(help="Client certificate (PEM).", group="Target")] = (
        None
    )
    to_key: Annotated[
        Path | None, Parameter(help="Private key (PEM) of --to-cert.", group="Target")
    ] = None
    to_user: Annotated[str, Parameter(help=_USER_HELP, group="Target"), ALLOW_EMPTY] = ""
    to_password_file: Annotated[Path | None, Parameter(help=_PASSWORD_HELP, group="Target")] = None

    def to_client_options(self, passwords: Mapping[str, str]) -> RemoteOptions:
        """Return the client options for the target, which may get the source's root user."""
        from decube.store.remote import Credentials

        files = (self.to_cacert, self.to_cert, self.to_key)
        options = _build_client_options(
            "to", self.to_url, files, self.to_user, self.to_password_file
        )
        if options.credentials is None and passwords.get(_ROOT):
            root = Credentials(username=_ROOT, password=passwords[_ROOT])
            return msgspec.structs.replace(options, credentials=root)
        return options


def read_passwords(file: Path | None) -> dict[str, str]:
    """Read lines with USER:PASSWORD. Raises `Invalid`."""
    passwords: dict[str, str] = {}
    if file is None:
        return passwords
    for number, line in enumerate(_read_option_file(file, "--passwords").splitlines(), 1):
        user, colon, password = line.partition(":")
        if line and not (user and colon):
            raise Invalid(f"line {number} of {file} is not USER:PASSWORD", field="passwords")
        if line:
            passwords[user] = password
    return passwords


def _build_client_options(
    side: str,
    urls: str,
    files: tuple[Path | None, Path | None, Path | None],
    user: str,
    password_file: Path | None,
) -> RemoteOptions:
    from decube.store.remote import Credentials, RemoteOptions, TlsOptions

    cacert, cert, key = files
    tls = TlsOptions(ca_file=cacert, cert_file=cert, key_file=key) if any(files) else None
    credentials = None
    if user:
        credentials = Credentials(username=user, password=_read_password(side, user, password_file))
    return RemoteOptions(
        endpoints=tuple(url.strip() for url in urls.split(",") if url.strip()),
        tls=tls,
        credentials=credentials,
        needs_all_keys=True,
        request_timeout_s=_REQUEST_S_MAX,
    )


def _read_password(side: str, user: str, file: Path | None) -> str:
    if file is None:
        return prompt_hidden(f"Password of {user} at --{side}: ")
    return _read_option_file(file, f"--{side}-password-file").rstrip("\r\n")


def _read_option_file(file: Path, option: str) -> str:
    try:
        return read_text(file)
    except (OSError, ValueError) as error:
        reason = system_reason(error) if isinstance(error, OSError) else "it is not UTF-8"
        raise Invalid(f"cannot read {option} {file}: {reason}") from error


async def check_reachable(options: RemoteOptions, side: str) -> None:
    """Fail at once on a wrong address, which the migration would retry. Raises `Unavailable`."""
    from decube.store.remote import RemoteStore

    fail_fast = msgspec.structs.replace(options, request_timeout_s=_CONNECT_S_MAX, patient=False)
    try:
        store = await RemoteStore.connect(fail_fast)
    except Unavailable as error:
        error.details = {
            "hint": f"is --{side} the address of an etcd, or of DeCube's etcd port? With TLS, write"
            f" https://HOST:PORT and give the CA with --{side}-cacert",
            **error.details,
        }
        raise
    await store.close()
