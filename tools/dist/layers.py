"""The cache of layers: directory trees that are built once, and linked into each release.

A layer is named by a hash of its inputs, and appears by a rename when it is complete. So builds can
run side by side, and an interrupted one leaves nothing that the next would trust.
"""

from __future__ import annotations

import fcntl
import hashlib
import os
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping

HERE: Final = Path(__file__).resolve().parent
ROOT: Final = HERE.parents[1]
CACHE: Final = ROOT / "target" / "dist"


class BuildError(Exception):
    """The build cannot continue. The message says what to do."""


def ensure_layer(name: str, inputs: Iterable[Path | str], build: Callable[[Path], None]) -> Path:
    """Return the directory of a layer. Unless it is cached, `build` fills an empty one."""
    layer = CACHE / "layers" / f"{name}-{hash_inputs(inputs)}"
    if layer.exists():
        return layer
    with locked(name):
        if not layer.exists():
            print(f"dist: building {name}", file=sys.stderr)
            partial = empty_directory(layer.with_name(f"{name}.partial"))
            build(partial)
            normalize_modes(partial)
            partial.rename(layer)
    return layer


def hash_inputs(inputs: Iterable[Path | str]) -> str:
    """Return a short hash of texts and the contents of files."""
    digest = hashlib.sha256()
    for item in inputs:
        content = item.read_bytes() if isinstance(item, Path) else item.encode()
        digest.update(hashlib.sha256(content).digest())
    return digest.hexdigest()[:10]


@contextmanager
def locked(name: str) -> Iterator[None]:
    """Exclude other builds from a part of the cache."""
    (CACHE / "locks").mkdir(parents=True, exist_ok=True)
    with (CACHE / "locks" / name).open("w") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield


def link_tree(source: Path, target: Path) -> None:
    """Add the files of `source` to `target`, as hard links where that is possible."""
    shutil.copytree(source, target, symlinks=True, copy_function=_link_or_copy, dirs_exist_ok=True)


def copy_tree(source: Path, target: Path) -> None:
    """Copy a tree for tar, which fails if another build links one of its files meanwhile."""
    shutil.copytree(source, target, symlinks=True)


def _link_or_copy(source: str, target: str) -> None:
    try:
        os.link(source, target)
    except FileExistsError:
        raise BuildError(f"two layers contain {target}") from None
    except OSError:
        shutil.copy2(source, target)


def copy_file(source: Path, target: Path) -> None:
    """Copy a file, or the one to which a link points, and create its directory."""
    target.parent.mkdir(parents=True, exist_ok=True)
    shutil.copy(source, target)


def empty_directory(directory: Path) -> Path:
    """Create a directory anew, and return it."""
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    return directory


def remove_matching(directory: Path, patterns: Iterable[str]) -> None:
    """Remove the files and directories that match glob patterns."""
    for path in [path for pattern in patterns for path in directory.glob(pattern)]:
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        else:
            path.unlink(missing_ok=True)


def regular_files(directory: Path) -> list[Path]:
    """Return all files below a directory, sorted and without symbolic links."""
    return sorted(path for path in directory.rglob("*") if path.is_file() and not path.is_symlink())


def normalize_modes(directory: Path) -> None:
    """Let everybody read, and only the owner write: services run as other users."""
    for file in regular_files(directory):
        file.chmod(0o755 if file.stat().st_mode & 0o100 else 0o644)


def run_concurrently(steps: Iterable[Callable[[], object]]) -> None:
    """Run steps in threads. When all have ended, raises the error of the first that has failed."""
    with ThreadPoolExecutor() as pool:
        for future in [pool.submit(step) for step in steps]:
            future.result()


def run(*command: str | Path, cwd: Path = ROOT, variables: Mapping[str, str] | None = None) -> str:
    """Run a program with additional variables, and return its output. Raises `BuildError`."""
    environment = {**os.environ, **(variables or {})}
    try:
        done = subprocess.run(
            command, cwd=cwd, env=environment, capture_output=True, text=True, check=False
        )
    except FileNotFoundError:
        message = f"{command[0]} is not installed: docs/internals/releasing.md lists what is needed"
        raise BuildError(message) from None
    if done.returncode:
        output = (done.stderr or done.stdout).strip()
        raise BuildError(f"{' '.join(map(str, command))} failed:\n{output}")
    return done.stdout
