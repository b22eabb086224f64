"""Describes the files of a release for a plan, with the publisher's signature or a new one."""

from __future__ import annotations

import hashlib
from typing import TYPE_CHECKING, Final

from decube.installation import minisign
from decube.installation.upgrade.archive import read_archive_manifest
from decube.installation.upgrade.verification import CHECKSUMS, SIGNATURE, check_digest
from decube.kit.errors import Invalid, system_reason
from decube.kit.presence import file_exists, path_exists
from decube.machine_updates.types import FILE_BYTES_MAX, FILES_MAX, LISTING_BYTES_MAX, ReleaseFile

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

_SIGN: Final = (
    f"download {CHECKSUMS} and {SIGNATURE} into its directory, or sign it yourself with "
    "--sign-key; see `decube manual upgrade#let-machines-take-part`"
)


def describe_files(paths: Sequence[Path], sign_key: Path | None) -> tuple[ReleaseFile, ...]:
    """Read the archives of one version. Raises `Invalid` and `Damaged`."""
    if len(paths) > FILES_MAX:
        raise Invalid(f"give at most {FILES_MAX} files, one for each architecture", field="file")
    try:
        described = [_describe(path, sign_key) for path in paths]
    except OSError as error:
        raise Invalid(f"cannot read {error.filename}: {system_reason(error)}") from error
    if len(versions := sorted({version for version, _ in described})) > 1:
        raise Invalid(f"the files have different versions: {', '.join(versions)}", field="file")
    if len({file.architecture for _, file in described}) < len(described):
        raise Invalid("two files are for the same architecture", field="file")
    return tuple(file for _, file in described)


def _describe(path: Path, sign_key: Path | None) -> tuple[str, ReleaseFile]:
    if not file_exists(path):
        raise Invalid(f"{path} is not a file", hint="--all needs the .tar.gz or the .deb")
    if (size_bytes := path.stat().st_size) > FILE_BYTES_MAX:
        raise Invalid(f"{path} is larger than {FILE_BYTES_MAX >> 30} GiB", field="file")
    listing, signed = path.with_name(CHECKSUMS), path.with_name(SIGNATURE)
    if sign_key is None and not (path_exists(listing) and path_exists(signed)):
        raise Invalid(f"machines accept only signed releases, and {path} is not", hint=_SIGN)
    with path.open("rb") as content:
        if path_exists(listing):  # Nobody should sign a damaged download.
            check_digest(path, content, _read_small_file(listing), lambda _: None)
        sha256 = hashlib.file_digest(content, "sha256").hexdigest()
        content.seek(0)
        manifest = read_archive_manifest(path, content)
    if sign_key is None:
        checksums, signature = _read_small_file(listing), _read_small_file(signed)
    else:
        checksums = f"{sha256}  {manifest.id}\n".encode()
        try:
            signature = minisign.sign(checksums, _read_small_file(sign_key))
        except ValueError as error:
            hint = "`decube upgrade --create-key FILE` creates one"
            raise Invalid(f"{sign_key} {error}", field="sign_key", hint=hint) from error
    return manifest.version, ReleaseFile(
        release_id=manifest.id,
        architecture=manifest.architecture,
        sha256=sha256,
        size_bytes=size_bytes,
        checksums=checksums,
        signature=signature,
    )


def _read_small_file(path: Path) -> bytes:
    with path.open("rb") as opened:
        content = opened.read(LISTING_BYTES_MAX + 1)
    if len(content) > LISTING_BYTES_MAX:
        raise Invalid(f"{path} is larger than {LISTING_BYTES_MAX >> 10} KiB")
    return content
