"""Signs releases with the real minisign, as their publisher would."""

from __future__ import annotations

import hashlib
import subprocess
from typing import TYPE_CHECKING

from tests.support.tools import require

if TYPE_CHECKING:
    from pathlib import Path


class Signer:
    """A new key pair without a password. `key` is the public key, and `file` has it."""

    def __init__(self, directory: Path, name: str = "publisher") -> None:
        self.file, self.secret_file = directory / f"{name}.pub", directory / f"{name}.key"
        _minisign("-G", "-W", "-p", self.file, "-s", self.secret_file)
        comment, self.key = self.file.read_text().splitlines()
        self.id = comment.split()[-1].lstrip("0")

    def sign(self, directory: Path, *options: str) -> None:
        """Write `SHA256SUMS.minisig` for the checksums in a directory."""
        _minisign("-S", "-s", self.secret_file, "-m", directory / "SHA256SUMS", *options)


def write_checksums(*files: Path) -> None:
    """Write `SHA256SUMS` beside files."""
    lines = (f"{hashlib.sha256(file.read_bytes()).hexdigest()}  {file.name}\n" for file in files)
    files[0].with_name("SHA256SUMS").write_text("".join(lines))


def _minisign(*arguments: str | Path) -> None:
    subprocess.run([require("minisign"), *arguments], capture_output=True, check=True)
