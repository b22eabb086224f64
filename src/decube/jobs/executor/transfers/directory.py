"""The directory through which a job exchanges values and files with its executor.

    runs/RUN.ATTEMPT/exchange.json       what the job declares, for a restarted executor
    runs/RUN.ATTEMPT/uploaded.json       the same after the upload, with its outcome
    runs/RUN.ATTEMPT/owner               the uid of a team's job
    runs/RUN.ATTEMPT/exchange/inputs/    $DECUBE_INPUTS
    runs/RUN.ATTEMPT/exchange/outputs    $DECUBE_OUTPUTS
    runs/RUN.ATTEMPT/exchange/results/   $DECUBE_RESULTS
    runs/RUN.ATTEMPT/exchange/scripts/   $DECUBE_SCRIPTS

The executor can have more rights than the job. So it fills the directory before the job gets it,
and afterwards follows no link in it and reads only regular files that belong to the job's user.
All methods block, and raise `OSError`.
"""

from __future__ import annotations

import os
import stat
from contextlib import ExitStack, suppress
from typing import TYPE_CHECKING, BinaryIO, Final

import msgspec

from decube.jobs.executor.runtimes.interface import EXCHANGE, INPUTS, OUTPUTS, RESULTS
from decube.jobs.file_names import PATH_BYTES_MAX, file_name_error
from decube.jobs.types import FILES_MAX, OUTPUTS_BYTES_MAX
from decube.kit.errors import Invalid
from decube.model.names import quoted

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

_NO_LINKS: Final = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC


class ExchangeState(msgspec.Struct, frozen=True):
    """What a job must produce. Once the server has that, `problem` says what was wrong, or ""."""

    outputs: tuple[str, ...]
    results: tuple[str, ...]
    result_bytes_max: int
    problem: str | None = None


class ExchangeDirectory:
    """The exchange directory of one attempt.

    `owner` is the uid and gid of the job, if they are known and not the executor's.
    """

    def __init__(self, run_directory: Path, owner: tuple[int, int] | None) -> None:
        self.path = run_directory / EXCHANGE
        # Two files, because ext4 writes a file to the disk at once if it replaces another.
        self._declared = run_directory / "exchange.json"
        self._uploaded = run_directory / "uploaded.json"
        self._owner_file = run_directory / "owner"
        self._default_owner = owner

    def set_owner(self, uid: int) -> None:
        """Record that the job has a user of its own, also for a restarted executor."""
        self._owner_file.write_text(str(uid))

    @property
    def _owner(self) -> tuple[int, int] | None:
        try:
            uid = int(self._owner_file.read_text())
        except FileNotFoundError:
            return self._default_owner
        except ValueError as error:  # after a power loss
            raise Invalid("the user of the job is not known any more") from error
        return uid, uid

    def create(self) -> None:
        """Create the empty directories and the empty file of outputs."""
        self.path.mkdir(mode=0o700, exist_ok=True)
        for name in (INPUTS, RESULTS):
            (self.path / name).mkdir(exist_ok=True)
        (self.path / OUTPUTS).write_bytes(b"")

    def create_input(self, name: str, *, is_executable: bool, folder: str = INPUTS) -> BinaryIO:
        """Open an empty input file for writing. Raises `Invalid`."""
        if reason := file_name_error(name, PATH_BYTES_MAX):
            raise Invalid(f"its name {reason}")
        path = self.path / folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        # ext4 writes a file to the disk when it is closed, if it was truncated on opening.
        path.unlink(missing_ok=True)
        file = path.open("xb")
        os.fchmod(file.fileno(), 0o755 if is_executable else 0o644)
        return file

    def hand_over(self, *, to_any_user: bool) -> None:
        """Let the job write everything. An image can choose any user for its container."""
        owner = self._owner
        if not to_any_user and owner is None:
            return
        # The top comes last: until then, no other job of that user can swap in a link.
        for path in (*self.path.rglob("*"), self.path):
            if to_any_user:
                path.chmod(0o777 if path.stat().st_mode & stat.S_IXUSR else 0o666)
            elif owner is not None:
                os.chown(path, *owner)

    def read_state(self) -> ExchangeState | None:
        """Return the saved state; None if the job declares nothing."""
        for path in (self._uploaded, self._declared):
            with suppress(FileNotFoundError, msgspec.DecodeError):
                return msgspec.json.decode(path.read_bytes(), type=ExchangeState)
        return None

    def write_state(self, state: ExchangeState) -> None:
        """Save the state. It need not survive a power loss, and half of it counts as none."""
        path = self._declared if state.problem is None else self._uploaded
        path.write_bytes(msgspec.json.encode(state))

    def read_outputs(self) -> bytes:
        """Read the file of outputs, up to one byte beyond its limit. Raises `Invalid`."""
        with self._open_file(OUTPUTS, "$DECUBE_OUTPUTS") as file:
            return file.read(OUTPUTS_BYTES_MAX + 1)

    def list_results(self) -> list[str]:
        """Return the sorted names of all results, also of invalid ones. Raises `Invalid`."""
        names = []
        for name in self._walk_results(""):
            names.append(name)
            if len(names) > FILES_MAX:
                raise Invalid(
                    f"$DECUBE_RESULTS has more than {FILES_MAX} files: put them into an archive"
                )
        return sorted(names)

    def open_result(self, name: str) -> BinaryIO:
        """Open a result file. Raises `Invalid`."""
        if reason := file_name_error(name):
            raise Invalid(f"the name of the result {name[:80]!a} {reason}")
        return self._open_file(f"{RESULTS}/{name}", f"the result {quoted(name)}")

    def _walk_results(self, prefix: str) -> Iterator[str]:
        with ExitStack() as opened:
            directory = self._open_directory(f"{RESULTS}/{prefix}", opened)
            for entry in opened.enter_context(os.scandir(directory)):
                name = prefix + entry.name
                if entry.is_dir(follow_symlinks=False) and not file_name_error(name):
                    yield from self._walk_results(f"{name}/")
                else:
                    yield name

    def _open_directory(self, name: str, opened: ExitStack) -> int:
        """Open a directory step by step, so that no part of its path can be a link."""
        descriptor = os.open(self.path, _NO_LINKS | os.O_DIRECTORY)
        opened.callback(os.close, descriptor)
        for part in filter(None, name.split("/")):
            descriptor = os.open(part, _NO_LINKS | os.O_DIRECTORY, dir_fd=descriptor)
            opened.callback(os.close, descriptor)
        return descriptor

    def _open_file(self, name: str, description: str) -> BinaryIO:
        parent, _, base = name.rpartition("/")
        with ExitStack() as opened:
            directory = self._open_directory(parent, opened)
            # First without opening it, which has effects on a device.
            self._validate_file(os.stat(base, dir_fd=directory, follow_symlinks=False), description)
            descriptor = os.open(base, _NO_LINKS, dir_fd=directory)
            opened.callback(os.close, descriptor)
            self._validate_file(os.fstat(descriptor), description)
            return os.fdopen(os.dup(descriptor), "rb")

    def _validate_file(self, status: os.stat_result, description: str) -> None:
        if not stat.S_ISREG(status.st_mode):
            raise Invalid(f"{description} is not a regular file: copy links with `cp -L`")
        if (owner := self._owner) is not None and status.st_uid != owner[0]:
            raise Invalid(f"{description} does not belong to the user of the job")
