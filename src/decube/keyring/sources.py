"""Reads the cluster secret, and key files to import, from settings and the data directory.

    cluster.secret, cluster.secret_file   the cluster secret; without both:
    DATA/cluster-secret.key               one secret on each line, the current one first
    DATA/cluster-secret.id                the id of a current secret that does not look like one
    DATA/kubernetes/secret.key            the identity secret, or `orchestrator.secret_key_file`
    DATA/kubernetes/secret.key.NAME       those of other servers, which only decrypt
    DATA/jobs.key                         the keys of jobs, or `jobs.secret_key_file`

Without a configured secret, the first one is derived from a key file if there is one. So servers
that share key files also share their cluster secret.
"""

from __future__ import annotations

import hashlib
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Final

from decube.config.secret_file import SecretLines, parse_lines
from decube.keyring.keys import Keys
from decube.keyring.row import secret_id
from decube.kit.crypto.encryption import SECRET_BYTES_MIN
from decube.kit.errors import Invalid, system_reason
from decube.kit.files import PARTIAL, create_file, replace_file, sync_directory
from decube.kit.ids import RandomIds
from decube.kit.presence import path_exists
from decube.kit.text import decode

if TYPE_CHECKING:
    from decube.config.sections.cluster import ClusterSettings
    from decube.config.settings import Settings

SECRET_FILE: Final = "cluster-secret.key"  # noqa: S105 - a name
_ID_FILE: Final = "cluster-secret.id"
_SAVED_FILE: Final = "cluster-secret.saved"
IDENTITY_FILE: Final = "kubernetes/secret.key"
JOBS_FILE: Final = "jobs.key"

_FILE_BYTES_MAX: Final = 64 << 10
_HEADER: Final = (
    "# The cluster secret. Keep a copy: restores and other servers of this store need it.\n"
    "# The first line is the current secret; the others are still accepted.\n"
)
_IDS: Final = RandomIds()


@dataclass(frozen=True, slots=True, repr=False)
class SuppliedSecrets:
    """The secrets and keys that the operator supplied.

    `listed` has the cluster secrets; `others` are also tried. `literal` has, for an identity
    secret from a file with a byte-order mark, the key that earlier versions read there.
    `identity_error` and `jobs_error` say why a key file is unusable.
    """

    listed: SecretLines = field(default_factory=SecretLines)
    others: tuple[str, ...] = ()
    keys: Keys = field(default_factory=Keys)
    literal: dict[str, str] = field(default_factory=dict)
    identity_error: str = ""
    jobs_error: str = ""

    @property
    def secrets(self) -> tuple[str, ...]:
        """The confirmed cluster secrets, the current one first."""
        return self.listed.confirmed

    @property
    def candidates(self) -> tuple[str, ...]:
        """Everything that may decrypt a keyring."""
        return (*self.listed.lines, *self.others)


class SecretSources:
    """Locates and reads the cluster secret and key files of one server."""

    def __init__(self, settings: Settings, data_directory: Path) -> None:
        cluster = settings.cluster
        self._cluster = cluster
        self.data_directory = data_directory
        self.is_configured = bool(cluster.secret or cluster.secret_file)
        self.secret_file = _optional_path(cluster.secret_file) or data_directory / SECRET_FILE
        self.origin = "cluster.secret" if cluster.secret else str(self.secret_file)
        self._identity_setting = _optional_path(settings.orchestrator.secret_key_file)
        self._jobs_setting = _optional_path(
            settings.jobs.secret_key_file if settings.jobs.enabled else ""
        )
        self.identity_file = self._identity_setting or data_directory / IDENTITY_FILE
        self.jobs_file = self._jobs_setting or data_directory / JOBS_FILE
        self.names_key_file = bool(self._identity_setting or self._jobs_setting)

    def files_fingerprint(self) -> tuple[object, ...]:
        """Return a fingerprint of the files' metadata, to detect changes."""
        files = (self.secret_file, self.jobs_file, *self._identity_files())
        return tuple(map(_file_fingerprint, files))

    def read(self) -> SuppliedSecrets:
        """Read all files. Raises `Invalid` for an unusable file with the cluster secret."""
        others: tuple[str, ...] = ()
        if self.is_configured:
            listed = configured_secrets(self._cluster)
        else:
            exists = _file_exists(self.secret_file)
            listed = read_secret_lines(self.secret_file) if exists else SecretLines()
            others = (self._cluster.previous_secret,) if self._cluster.previous_secret else ()
        identities: dict[str, str] = {}
        jobs: tuple[str, ...] = ()
        identity_error = jobs_error = ""
        for file in self._identity_files():
            try:
                identities.update([read_identity_secret(file)])
            except Invalid as error:
                identity_error = identity_error or f"orchestrator.secret_key_file: {error.message}"
        try:
            jobs = read_jobs_keys(self.jobs_file) if _file_exists(self.jobs_file) else ()
        except Invalid as error:
            jobs_error = f"the keys of jobs are unusable: {error.message}"
        keys = Keys(tuple(identities), jobs)
        if not self.is_configured:
            # The file that a setting names is the one that servers share.
            is_jobs_first = self._jobs_setting and not self._identity_setting
            ordered = (*jobs, *identities) if is_jobs_first else (*identities, *jobs)
            others = (*others, *map(derive_cluster_secret, ordered))
        literal = {key: text for key, text in identities.items() if text != key}
        listed = confirm_recorded_secret(listed, self.data_directory)
        return SuppliedSecrets(listed, others, keys, literal, identity_error, jobs_error)

    def record_current_secret(self, secret: str, listed: SecretLines) -> None:
        """Tell commands, which cannot ask the store, that an unconfirmed line is the secret."""
        if secret in listed.unconfirmed:
            with suppress(OSError):
                replace_file(self.data_directory / _ID_FILE, secret_id(secret).encode())

    def create_jobs_file(self) -> None:
        """Create the file that `jobs.secret_key_file` names, if it is missing. Raises `OSError`."""
        if self._jobs_setting and not path_exists(self._jobs_setting):
            with suppress(FileExistsError):  # by another server
                create_file(self._jobs_setting, f"{new_secret()}\n".encode())

    def _identity_files(self) -> list[Path]:
        default = self.data_directory / IDENTITY_FILE
        files: list[Path] = []
        with suppress(OSError):
            named = default.parent.glob(f"{default.name}*")
            files = sorted(file for file in named if file.suffix != PARTIAL)
        return [self._identity_setting, *files] if self._identity_setting else files


def find_key_files(data_directory: Path) -> list[Path]:
    """Return the files with the cluster secret and with keys that a data directory has.

    Raises `Invalid`.
    """
    identity = data_directory / IDENTITY_FILE
    files = [data_directory / SECRET_FILE, data_directory / JOBS_FILE]
    with suppress(OSError):
        files += sorted(identity.parent.glob(f"{identity.name}*"))
    return [file for file in files if file.suffix != PARTIAL and _file_exists(file)]


def confirm_recorded_secret(listed: SecretLines, data_directory: Path) -> SecretLines:
    """Confirm the line that the server has found to be its secret."""
    if listed.unconfirmed:
        with suppress(OSError):
            recorded = (data_directory / _ID_FILE).read_bytes()
            return listed.confirming(lambda line: secret_id(line).encode() == recorded)
    return listed


def configured_secrets(cluster: ClusterSettings) -> SecretLines:
    """Return the secrets of the settings, the current one first. Raises `Invalid`."""
    listed = SecretLines((cluster.secret,) if cluster.secret else ())
    if file := _optional_path(cluster.secret_file):
        try:
            listed = read_secret_lines(file)
        except Invalid as error:
            raise Invalid(
                f"cluster.secret_file: {error.message}", field="cluster.secret_file"
            ) from error
    previous = cluster.previous_secret
    return listed.followed_by(SecretLines((previous,))) if previous else listed


def new_secret() -> str:
    """Return a random cluster secret or key. It never starts like an option of a command."""
    return hashlib.sha256(_IDS.token().encode()).hexdigest()


def derive_cluster_secret(key: str) -> str:
    """Derive a cluster secret from the key in a key file."""
    digest = hashlib.sha256(b"decube cluster secret " + key.encode()).digest()
    return digest.hex()


def write_secrets(
    file: Path, listed: SecretLines, *, mode: int = 0o600, owner: tuple[int, int] | None = None
) -> None:
    """Replace a file with cluster secrets, durably. Raises `OSError`."""
    replace_file(file, (_HEADER + listed.format()).encode(), mode=mode, owner=owner)
    sync_directory(file.parent)


def note_saved_id(data_directory: Path, saved_id: str) -> None:
    """Tell a server that the secret with an id is saved elsewhere. Raises `OSError`."""
    replace_file(data_directory / _SAVED_FILE, saved_id.encode(), mode=0o644)


def read_saved_id(data_directory: Path) -> str:
    """Return the id of `note_saved_id`, or ""."""
    try:
        return (data_directory / _SAVED_FILE).read_text()
    except OSError, ValueError:
        return ""


def read_secret_lines(file: Path, *, confirms_only_line: bool = True) -> SecretLines:
    """Read a file with one secret per line. Raises `Invalid`."""
    return parse_secret_lines(read_file(file), file, confirms_only_line=confirms_only_line)


def parse_secret_lines(
    content: bytes, file: Path, *, confirms_only_line: bool = True
) -> SecretLines:
    """Return the lines that are neither empty nor comments. Raises `Invalid` without any."""
    text = _decode_file_content(content, file)
    listed = parse_lines(text, confirms_only_line=confirms_only_line)
    if not listed.lines:
        raise Invalid(f"{file} has no secret: write it on the first line")
    return listed


def read_jobs_keys(file: Path) -> tuple[str, ...]:
    """Read the encryption keys of job secrets, the confirmed ones first. Raises `Invalid`."""
    listed = read_secret_lines(file)
    if any(len(key.encode()) < SECRET_BYTES_MIN for key in listed.lines):
        raise Invalid(f"each key in {file} needs at least {SECRET_BYTES_MIN} random characters")
    return listed.after(*listed.confirmed).lines


def read_identity_secret(file: Path) -> tuple[str, str]:
    """Return the identity secret in a file; see `parse_identity_secret`. Raises `Invalid`."""
    return parse_identity_secret(read_file(file), file)


def parse_identity_secret(content: bytes, file: Path) -> tuple[str, str]:
    """Parse an identity secret; return it without and with a byte-order mark.

    Earlier versions kept the mark as part of the secret. Raises `Invalid`.
    """
    key = literal = _normalize_newlines(_decode_file_content(content, file))
    with suppress(UnicodeDecodeError):
        literal = _normalize_newlines(content.decode())
    if len(key) < SECRET_BYTES_MIN:
        raise Invalid(f"{file} needs at least {SECRET_BYTES_MIN} random characters")
    return key, literal


def read_file(file: Path) -> bytes:
    """Return the content of a small file. Raises `Invalid`."""
    try:
        with file.open("rb") as opened:
            content = opened.read(_FILE_BYTES_MAX + 1)
    except OSError as error:
        raise Invalid(f"cannot read {file}: {system_reason(error)}") from error
    if len(content) > _FILE_BYTES_MAX:
        raise Invalid(f"{file} is too large for a secret: it has more than {_FILE_BYTES_MAX} bytes")
    return content


def _decode_file_content(content: bytes, file: Path) -> str:
    try:
        return decode(content)
    except ValueError as error:
        raise Invalid(f"cannot read {file}: {error}") from error


def _normalize_newlines(text: str) -> str:
    return text.replace("\r\n", "\n").replace("\r", "\n").strip()


def _optional_path(setting: str) -> Path | None:
    return Path(setting).expanduser() if setting else None


def _file_exists(file: Path) -> bool:
    """Raise `Invalid` if that is unknown: a secret that counts as absent would be created anew."""
    try:
        return path_exists(file)
    except OSError as error:
        raise Invalid(f"cannot read {file}: {system_reason(error)}") from error


def _file_fingerprint(file: Path) -> tuple[int, ...] | None:
    try:
        stat = file.stat()
    except OSError:
        return None
    return (stat.st_ino, stat.st_size, stat.st_mtime_ns, stat.st_ctime_ns)
