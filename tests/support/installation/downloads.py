"""A published release whose command only leaves a trace, and what can go wrong with its files."""

from __future__ import annotations

import json
import platform
import shlex
import shutil
import tarfile
from typing import TYPE_CHECKING, Final

from tests.support.installation.signing import Signer, write_checksums

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

RELEASE_ID: Final = "0.2.0-1-test"
_COMMAND: Final = """#!/bin/sh
printf '%s\\n' {architecture} "$@" > {trace}
echo '{{"units": {{}}}}'
exit "${{EXIT_CODE:-0}}"
"""


class Download:
    """The signed files of a release in `directory`, with an archive for each architecture."""

    def __init__(self, scratch: Path) -> None:
        self.scratch, self.directory = scratch, scratch / "download"
        self.directory.mkdir()
        self.signer = Signer(scratch)
        self.checksums = self.directory / "SHA256SUMS"
        self.signature = self.directory / "SHA256SUMS.minisig"
        self.archive = self._archive_of(platform.machine())
        self._trace = scratch / "trace"
        write_checksums(*map(self.pack, ("aarch64", "x86_64")))
        self.signer.sign(self.directory)

    def write_release(self, directory: Path, architecture: str = platform.machine()) -> Path:
        """Create the unpacked release."""
        (directory / "bin").mkdir(parents=True)
        manifest = {"id": RELEASE_ID, "version": "0.2.0", "architecture": architecture}
        (directory / "release.json").write_text(json.dumps(manifest))
        trace = shlex.quote(str(self._trace))
        command = directory / "bin/decube"
        command.write_text(_COMMAND.format(architecture=architecture, trace=trace))
        command.chmod(0o755)
        return directory

    def pack(self, architecture: str, extra: str = "") -> Path:
        """Write an archive, perhaps with a further file."""
        release = self.write_release(self.scratch / f"decube-{RELEASE_ID}", architecture)
        if extra:
            (release / extra).touch()
        with tarfile.open(self._archive_of(architecture), "w:gz") as archive:
            archive.add(release, release.name)
        shutil.rmtree(release)
        return self._archive_of(architecture)

    def last_run(self) -> list[str] | None:
        """Return the architecture and the arguments of the command, if it has run."""
        return self._trace.read_text().splitlines() if self._trace.exists() else None

    def _archive_of(self, architecture: str) -> Path:
        return self.directory / f"decube-{RELEASE_ID}-{architecture}.tar.gz"


def _replace(file: Path, old: bytes, new: bytes) -> None:
    assert old in file.read_bytes()
    file.write_bytes(file.read_bytes().replace(old, new))


FAULTS: Final[dict[str, Callable[[Download], object]]] = {
    "no checksums": lambda d: d.checksums.unlink(),
    "no signature": lambda d: d.signature.unlink(),
    "empty signature": lambda d: d.signature.write_text(""),
    "error page": lambda d: d.signature.write_text("<html>\n<body>\nNot found\n</body>"),
    "huge signature": lambda d: d.signature.write_bytes(bytes(3 << 20)),
    "other key": lambda d: Signer(d.scratch, "stranger").sign(d.directory),
    "other comment": lambda d: _replace(d.signature, b"timestamp:", b"timestamp:1"),
    "other line ending": lambda d: _replace(d.checksums, b"\n", b"\r\n"),
    "other checksums": lambda d: write_checksums(d.pack(platform.machine(), "added")),
    "other archive": lambda d: d.pack(platform.machine(), "added"),
}
"""Each of them must keep a machine with the publisher's key from running the release."""
