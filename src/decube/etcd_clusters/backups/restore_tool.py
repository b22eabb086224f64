"""Restores a snapshot into a new data directory with etcd's own tool.

The tool is `etcdutl`, or before etcd 3.5 `etcdctl`. It must have the minor version of the etcd that
will run: etcd 3.7 does not start on a restore by etcdctl 3.4, which leaves former members in the
database, and from 3.6 on etcd rejects the data of a newer version.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import shutil
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Final, Self

from decube.archives.location.directory import translate_os_error
from decube.etcd_clusters.process.binary import Version, environment, read_version
from decube.kit.errors import (
    AlreadyExists,
    Damaged,
    DecubeError,
    Exhausted,
    Invalid,
    NotFound,
    Unavailable,
)
from decube.kit.files import sync_directory
from decube.kit.presence import directory_exists, file_exists, path_exists

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

RESTORE_S_MAX: Final = 3600.0
PARTIAL: Final = ".restoring"
_REASON_LENGTH_MAX: Final = 500
_ERROR_PREFIXES: Final = ("Error: ", "panic: ", "unexpected fault")
_FLAG_ERROR_MARKERS: Final = ("initial-cluster", "initial cluster", "URL", "url")
# The first patch releases with `--bump-revision`. All releases from 3.6 on have it.
_FIRST_PATCH_WITH_BUMP: Final = {"3.4": 28, "3.5": 10}
RELEASES: Final = "https://github.com/etcd-io/etcd/releases"
_FIRST_WITH_ETCDUTL: Final = Version(3, 5)


@dataclass(frozen=True, slots=True)
class RestoreTool:
    """An `etcdutl` or `etcdctl` binary that runs `snapshot restore`."""

    program: Path
    version: Version

    @classmethod
    def find(cls, etcd: Path, explicit: Path | None = None) -> Self:
        """Find the restore tool for an etcd binary: `explicit`, next to etcd, or in PATH.

        Blocks, because it runs the candidates for their versions. Raises `Invalid`, saying what to
        install.
        """
        etcd_version = read_version(etcd)
        name = "etcdutl" if etcd_version >= _FIRST_WITH_ETCDUTL else "etcdctl"
        mismatches: list[str] = []
        for program in [explicit] if explicit is not None else _candidate_tool_paths(etcd, name):
            try:
                version = read_version(program)
            except Invalid as error:
                mismatches.append(error.message)
                continue
            if version.line == etcd_version.line:
                return cls(program, version)
            mismatches.append(f"{program} is version {version}")
        raise Invalid(
            f"etcd {etcd_version} needs {name} {etcd_version.line} to restore backups: "
            + ("; ".join(mismatches) or f"there is no {name} next to {etcd} or in PATH"),
            hint=f"install {name} from {RELEASES}/tag/v{etcd_version} next to {etcd}",
        )

    @property
    def raises_revision(self) -> bool:
        """Whether the tool supports `--bump-revision`."""
        return self.version.patch >= _FIRST_PATCH_WITH_BUMP.get(self.version.line, 0)

    async def restore(  # noqa: PLR0913 - the flags of etcd's program
        self,
        database: Path,
        to: Path,
        *,
        name: str,
        initial_cluster: Mapping[str, str],
        token: str,
        peer_url: str,
        raise_revision_by: int = 0,
    ) -> None:
        """Create an etcd member's data directory `to` from a snapshot file.

        `initial_cluster` maps the names of all members to their peer URLs. The directory appears
        when it is complete. Raises `AlreadyExists` if there is data, `Damaged` for a damaged file,
        and `Invalid` if this version cannot raise the revision.
        """
        if raise_revision_by and not self.raises_revision:
            raise Invalid(
                f"{self.program.name} {self.version} cannot raise the revision of a restored "
                "cluster: 3.4.28, 3.5.10 and 3.6.0 are the first versions that can",
                field="raise_revision_by",
            )
        members = ",".join(f"{member}={url}" for member, url in initial_cluster.items())
        partial = to.with_name(f"{to.name}{PARTIAL}")
        flags = [
            f"--data-dir={partial}",
            f"--name={name}",
            f"--initial-cluster={members}",
            f"--initial-cluster-token={token}",
            f"--initial-advertise-peer-urls={peer_url}",
        ]
        if raise_revision_by:
            flags += [f"--bump-revision={raise_revision_by}", "--mark-compacted"]
        try:
            await asyncio.to_thread(_prepare_directories, database, to, partial)
            await self._run_tool("snapshot", "restore", str(database), *flags)
            await asyncio.to_thread(_rename_restored_directory, partial, to)
        except OSError as error:
            raise translate_os_error("write", to, error) from error
        finally:
            await asyncio.to_thread(shutil.rmtree, partial, ignore_errors=True)

    async def _run_tool(self, *arguments: str) -> None:
        process = await asyncio.create_subprocess_exec(
            self.program,
            *arguments,
            env=environment(),
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
        )
        try:
            async with asyncio.timeout(RESTORE_S_MAX):
                output, _ = await process.communicate()
        except TimeoutError as error:
            raise Unavailable(
                f"{self.program.name} did not restore the backup within {RESTORE_S_MAX:.0f} s"
            ) from error
        finally:
            if process.returncode is None:
                with contextlib.suppress(ProcessLookupError):
                    process.kill()
                await process.wait()
        if process.returncode:
            raise self._error_from_output(
                output.decode(errors="replace").splitlines(), process.returncode
            )

    def _error_from_output(self, lines: Sequence[str], status: int) -> DecubeError:
        """Convert the output of a failed restore to an error."""
        # A corrupt file causes a panic, whose reason is in the first line.
        errors = [
            line.removeprefix("Error: ") for line in lines if line.startswith(_ERROR_PREFIXES)
        ]
        reason = errors[0][:_REASON_LENGTH_MAX] if errors else f"it ended with status {status}"
        message = f"{self.program.name} {self.version} cannot restore the backup: {reason}"
        if "no space left" in reason:
            return Exhausted(message, reason="no_room")
        if any(word in reason for word in _FLAG_ERROR_MARKERS):
            return Invalid(message)
        if status < 0:
            return Unavailable(message)
        return Damaged(message)


def _prepare_directories(database: Path, to: Path, partial: Path) -> None:
    if not file_exists(database):
        raise NotFound(f"{database} does not exist")
    if path_exists(to) and (not directory_exists(to) or any(to.iterdir())):
        raise AlreadyExists(f"{to} already exists: rename it before a restore")
    # Remove the leftovers of a killed restore.
    shutil.rmtree(partial, ignore_errors=True)
    to.parent.mkdir(parents=True, exist_ok=True)


def _rename_restored_directory(partial: Path, to: Path) -> None:
    """Durably rename the restored directory to its final name, replacing an empty one."""
    partial.rename(to)
    sync_directory(to.parent)


def _candidate_tool_paths(etcd: Path, name: str) -> Iterator[Path]:
    """Yield the programs of a name that are next to etcd or its link target, or in PATH."""
    located = Path(shutil.which(etcd) or etcd)
    paths = [
        program.with_name(file)
        for program in (located, located.resolve())
        # Versions in one directory have names such as etcd-3.6 and etcdutl-3.6.
        for file in (name, program.name.replace("etcd", name, 1))
    ]
    paths += (Path(shutil.which(name, path=folder) or "") for folder in os.get_exec_path())
    yield from dict.fromkeys(path for path in paths if file_exists(path))
