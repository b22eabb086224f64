"""Reads one directory of one commit from a remote repository, with the program git.

Each sync fetches into a new bare repository, which is deleted afterwards. Nothing is checked out:
files are read from the object database. So no link is followed, and no hook, filter or submodule
runs. The size of a download, git's memory and its output are limited; the caller limits the time.
"""

from __future__ import annotations

import asyncio
import os
import re
import resource
import shutil
import signal
import tempfile
from asyncio.subprocess import PIPE
from contextlib import asynccontextmanager, suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.jobs.file_names import file_name_error
from decube.jobs.scripts import CONTENT_BYTES_MAX, Script
from decube.jobs.sources.transport import Transport, basic_credentials, require_program
from decube.jobs.sources.urls import COMMIT, parse_git_url
from decube.kit.errors import DecubeError, Exhausted, Invalid, NotFound, Unavailable
from decube.kit.process.subprocesses import parent_death_signal
from decube.model.names import quoted

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from decube.config.sections.jobs import GitSettings
    from decube.jobs.sources.types import SourceSpec

FILES_MAX: Final = 1000
_LISTING_BYTES_MAX: Final = 1 << 20
_ERRORS_BYTES_MAX: Final = 1 << 20
_MEMORY_BYTES_MAX: Final = 1 << 30
_REASON_LENGTH_MAX: Final = 500
_VERSION_MIN: Final = (2, 31)
_VERSION_WITH_PINNING: Final = (2, 37)
"""Older ones would silently ignore the configuration in variables, and `http.curloptResolve`."""
_KINDS_BY_MODE: Final = {"120000": "a symbolic link", "160000": "a submodule"}
_EXECUTABLE: Final = "100755"
_NOISE: Final = re.compile(r"remote:|@|Please make sure|and the repository|fatal: Could not read f")
"""What a host says is left out: a team must not read other services of the network through it."""
_CAUSES: Final = {
    "could not read Username|Authentication failed|returned error: 40[13]": (
        "the host wants a token, or rejects this one"
    ),
    "returned error: 30": "the host redirects, which is not followed: does the URL lack .git?",
    "Host key verification failed": "the host's key is not in known_hosts",
}


class Ref(NamedTuple):
    """What to fetch, and the commit that it names now."""

    name: str
    commit: str


class Tree(NamedTuple):
    """The regular files of a directory, and the kinds of its other entries by name."""

    files: list[Script]
    skipped: dict[str, str]


@asynccontextmanager
async def open_repository(
    spec: SourceSpec, credential: str, settings: GitSettings, parent: Path
) -> AsyncIterator[Repository]:
    """Prepare the access to a repository, in a temporary directory below `parent`."""
    program = require_program("git", "git")
    parent.mkdir(mode=0o700, exist_ok=True)  # noqa: ASYNC240 - as fast as a thread's start
    directory = Path(tempfile.mkdtemp(dir=parent))
    try:
        transport = Transport(parse_git_url(spec.url), settings, directory)
        environment = await transport.environment(spec, credential)
        secrets = (credential, basic_credentials(spec, credential)) if credential else ()
        git = _Git(program, directory, environment, secrets, settings.fetch_max_bytes)
        await git.require(_VERSION_WITH_PINNING if transport.needs_pinning else _VERSION_MIN)
        await git.run("init", "--quiet", "--bare", "--template=")
        yield Repository(git, spec.url)
    finally:
        await asyncio.to_thread(shutil.rmtree, directory, ignore_errors=True)


class Repository:
    """A remote repository. The `reason` in the details of an error classifies it."""

    def __init__(self, git: _Git, url: str) -> None:
        self._git = git
        self._url = url

    async def resolve(self, ref: str) -> Ref:
        """Find a branch, a tag or the default branch, without a download."""
        if COMMIT.fullmatch(ref):
            return Ref(ref, ref)
        names = [f"refs/heads/{ref}", f"refs/tags/{ref}"]
        if ref in ("", "HEAD") or ref.startswith("refs/"):
            names = [ref or "HEAD"]
        peeled = [f"{name}^{{}}" for name in names]
        listing = await self._git.run("ls-remote", "--", self._url, *names, *peeled)
        lines = (line.partition("\t") for line in listing.decode(errors="replace").splitlines())
        ids = {name: commit for commit, _, name in lines}
        found = [Ref(name, ids.get(f"{name}^{{}}", ids[name])) for name in names if name in ids]
        if len(found) > 1:
            message = f"{quoted(ref)} is a branch and a tag: write {' or '.join(names)}"
            raise Invalid(message, reason="RefNotFound")
        if not found:
            what = f"branch or tag {quoted(ref)}" if ref else "default branch with a commit"
            raise NotFound(f"the repository has no {what}", reason="RefNotFound")
        return found[0]

    async def fetch(self, ref: Ref) -> str:
        """Download a commit without its history, and return its id. The ref can have moved."""
        options = ("--quiet", "--depth=1", "--no-tags", "--no-recurse-submodules")
        await self._git.run("fetch", *options, "--", self._url, ref.name)
        found = await self._git.run("rev-parse", "--verify", "FETCH_HEAD^{commit}")
        return found.decode().strip()

    async def read(self, commit: str, path: str) -> Tree:
        """Read a directory of a fetched commit."""
        tree = f"{commit}:{path}"
        kind = await self._git.run("cat-file", "--batch-check=%(objecttype)", text=f"{tree}\n")
        if kind != b"tree\n":
            raise NotFound(f"there is no directory {quoted(path)}", reason="PathNotFound")
        blobs, skipped = _parse_listing(await self._git.run("ls-tree", "-r", "-l", "-z", tree))
        output = await self._git.run(
            "cat-file",
            "--batch=",
            text="".join(f"{blob.id}\n" for blob in blobs),
            bytes_max=CONTENT_BYTES_MAX + 2 * FILES_MAX,
        )
        files, start = [], 1  # a line break before each content, and one after it
        for blob in blobs:
            files.append(Script(blob.name, output[start : start + blob.size], blob.is_executable))
            start += blob.size + 2
        return Tree(files, skipped)


class _Blob(NamedTuple):
    name: str
    id: str
    size: int
    is_executable: bool


def _parse_listing(listing: bytes) -> tuple[list[_Blob], dict[str, str]]:
    entries = listing.decode(errors="surrogateescape").split("\0")[:-1]
    if len(entries) > FILES_MAX:
        raise Exhausted(f"the path has {len(entries)} files, at most {FILES_MAX} are allowed")
    blobs, skipped = [], {}
    for entry in entries:
        details, _, name = entry.partition("\t")
        mode, _, object_id, size = details.split()
        if reason := file_name_error(name):
            raise Invalid(f"the name of the file {name[:80]!a} {reason}")
        if mode in _KINDS_BY_MODE:
            skipped[name] = _KINDS_BY_MODE[mode]
        elif size.isdigit():
            blobs.append(_Blob(name, object_id, int(size), mode == _EXECUTABLE))
        else:
            raise Invalid(f"the repository lacks the content of {name}")
    if (total := sum(blob.size for blob in blobs)) > CONTENT_BYTES_MAX:
        raise Exhausted(
            f"the files of the path have {total} bytes, at most {CONTENT_BYTES_MAX} are allowed; "
            f"the largest is {max(blobs, key=lambda blob: blob.size).name}"
        )
    return blobs, skipped


class _Git(NamedTuple):
    """Runs git. `secrets` are removed from its errors."""

    program: str
    directory: Path
    environment: dict[str, str]
    secrets: tuple[str, ...]
    file_bytes_max: int

    def __repr__(self) -> str:
        return f"Git({self.directory})"

    async def require(self, version: tuple[int, int]) -> None:
        numbers = re.findall(rb"[0-9]+", await self.run("version"))
        if (found := tuple(map(int, numbers[:2]))) < version:
            raise Unavailable(
                f"the leading server has git {'.'.join(map(str, found))}, and this source needs "
                f"{version[0]}.{version[1]} or later: upgrade it on each server",
                reason="ProgramMissing",
            )

    async def run(
        self, *arguments: str, text: str = "", bytes_max: int = _LISTING_BYTES_MAX
    ) -> bytes:
        with tempfile.TemporaryFile(dir=self.directory) as given:
            given.write(text.encode())
            given.seek(0)
            process = await asyncio.create_subprocess_exec(
                *(self.program, *arguments),
                stdin=given,
                stdout=PIPE,
                stderr=PIPE,
                cwd=self.directory,
                env=self.environment,
                start_new_session=True,
                preexec_fn=partial(_limit_child, self.file_bytes_max),
            )
        try:
            output, errors = await asyncio.gather(
                _read_at_most(process.stdout, bytes_max),
                _read_at_most(process.stderr, _ERRORS_BYTES_MAX),
            )
            code = await process.wait()
        except BaseException:
            with suppress(ProcessLookupError):  # with its helpers and ssh
                os.killpg(process.pid, signal.SIGKILL)
            raise
        if code:
            raise self._error_of(arguments[0], errors.decode(errors="replace"))
        return output

    def _error_of(self, command: str, errors: str) -> DecubeError:
        packs = self.directory.glob("repository/objects/pack/*")
        if any(pack.stat().st_size >= self.file_bytes_max for pack in packs):
            return Exhausted(
                f"the commit is larger than the {self.file_bytes_max} bytes of "
                "jobs.git.fetch_max_bytes"
            )
        for secret in self.secrets:
            errors = errors.replace(secret, "***")
        lines = (line.strip() for line in errors.splitlines() if not _NOISE.match(line))
        reason = "; ".join(line.removeprefix("fatal: ") for line in lines if line)
        reason = next((cause for sign, cause in _CAUSES.items() if re.search(sign, reason)), reason)
        printable = "".join(filter(str.isprintable, reason[:_REASON_LENGTH_MAX]))
        subject = "cannot reach the repository" if command == "ls-remote" else f"git {command}"
        return Unavailable(f"{subject}: {printable or 'it has failed'}", reason="Unreachable")


_die_with_parent: Final = parent_death_signal(signal.SIGKILL)


def _limit_child(file_bytes_max: int) -> None:
    resource.setrlimit(resource.RLIMIT_FSIZE, (file_bytes_max, file_bytes_max))
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    with suppress(ValueError):  # the server's own limit is lower
        resource.setrlimit(resource.RLIMIT_DATA, (_MEMORY_BYTES_MAX, _MEMORY_BYTES_MAX))
    if _die_with_parent is not None:
        _die_with_parent()


async def _read_at_most(stream: asyncio.StreamReader | None, bytes_max: int) -> bytes:
    content = bytearray()
    while stream is not None and (chunk := await stream.read(1 << 16)):
        content += chunk
        if len(content) > bytes_max:
            raise Exhausted("the repository has too many files or refs")
    return bytes(content)
