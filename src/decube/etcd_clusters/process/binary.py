"""Locates an etcd binary, and reads the versions of `etcd`, `etcdctl` and `etcdutl`."""

from __future__ import annotations

import asyncio
import functools
import os
import re
import shutil
import subprocess
from pathlib import Path
from typing import Final

import msgspec

from decube.kit.errors import Invalid, NotFound, Unimplemented, system_reason

# Where packages and etcd's own installation guide put it.
_DEFAULT_PATHS: Final = ("/usr/local/bin/etcd", "/usr/bin/etcd", "/opt/etcd/etcd", "/opt/bin/etcd")
_VERSION_S_MAX: Final = 20.0
_TOOL: Final = re.compile(r"etcd(ctl|utl)")
_VERSION: Final = re.compile(r"(?im)^etcd(?:utl|ctl)? version:\s*(\d+)\.(\d+)\.(\d+)")


class Version(msgspec.Struct, frozen=True, order=True):
    """An etcd version, without a pre-release suffix."""

    major: int
    minor: int
    patch: int = 0

    def __str__(self) -> str:
        return f"{self.major}.{self.minor}.{self.patch}"

    @property
    def line(self) -> str:
        """The minor version as a string, such as "3.6"."""
        return f"{self.major}.{self.minor}"

    @property
    def minor_line(self) -> Version:
        """This version with the patch number set to 0, such as 3.6.0 for 3.6.4."""
        return Version(self.major, self.minor)

    @classmethod
    def parse(cls, text: str) -> Version:
        """Parse `3.7.1`, `v3.7` or `3.6.0-rc.1`. Raises `ValueError`."""
        numbers = text.strip().removeprefix("v").partition("-")[0].split(".")
        if len(numbers) not in (2, 3) or not all(part.isdecimal() for part in numbers):
            raise ValueError(f'"{text}" is not a version such as 3.7.1')
        return cls(*(int(part) for part in numbers))


OLDEST: Final = Version(3, 4)


class EtcdBinary(msgspec.Struct, frozen=True):
    """The path and version of an etcd binary."""

    path: Path
    version: Version


async def find_binary(configured: Path | None) -> EtcdBinary:
    """Return the etcd binary at a path, or else the first in PATH or in a default location.

    Raises `NotFound`, `Invalid` if it is not etcd, and `Unimplemented` for a version before 3.4.
    """
    path = configured or _search_for_etcd_binary()
    if path is None:
        raise NotFound(
            "there is no program `etcd` on this machine",
            hint="install etcd 3.4 to 3.7, for example from Debian's package etcd-server or "
            "https://github.com/etcd-io/etcd/releases, or give its path",
        )
    version = await asyncio.to_thread(read_version, path)
    if version < OLDEST:
        raise Unimplemented(f"{path} is etcd {version}: DeCube manages etcd from {OLDEST.line}")
    return EtcdBinary(path, version)


def _search_for_etcd_binary() -> Path | None:
    on_path = shutil.which("etcd")
    if on_path is not None:
        return Path(on_path)
    defaults = (Path(path) for path in _DEFAULT_PATHS)
    return next((path for path in defaults if os.access(path, os.X_OK)), None)


def read_version(program: Path) -> Version:
    """Run `etcd`, `etcdctl` or `etcdutl` for its version, cached until the file changes.

    Blocks. Raises `Invalid`.
    """
    path = Path(shutil.which(program) or program)
    try:
        stat = path.stat()
    except OSError as error:
        raise Invalid(f"cannot run {program}: {system_reason(error)}", field="binary") from error
    return _run_version_command(path, (stat.st_ino, stat.st_size, stat.st_mtime_ns))


@functools.lru_cache(maxsize=64)
def _run_version_command(program: Path, _file_identity: tuple[int, ...]) -> Version:
    argument = "version" if _TOOL.match(program.name) else "--version"
    try:
        result = subprocess.run(  # noqa: S603 - the programs of etcd that the user has installed
            [program, argument],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            check=False,
            timeout=_VERSION_S_MAX,
            env=environment(),
        )
    except subprocess.TimeoutExpired:
        raise Invalid(f"{program} {argument} does not end: is it etcd?", field="binary") from None
    except OSError as error:
        raise Invalid(f"cannot run {program}: {system_reason(error)}", field="binary") from error
    match = _VERSION.search(result.stdout.decode(errors="replace"))
    if match is None:
        raise Invalid(f"{program} is not etcd: it does not print its version", field="binary")
    return Version(*(int(number) for number in match.groups()))


def environment() -> dict[str, str]:
    """Return the environment for etcd's programs, without variables that would configure them.

    Proxy variables are for the internet: with them, members could not reach each other. Only the
    manager reports to systemd.
    """
    inherited = {
        name: value
        for name, value in os.environ.items()
        if not name.startswith(("ETCD_", "ETCDCTL_", "ETCDUTL_"))
        and name.upper() not in ("HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY", "NOTIFY_SOCKET")
    }
    return {**inherited, "ETCDCTL_API": "3"}
