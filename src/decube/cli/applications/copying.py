"""`decube apps cp`: copies files between this machine and a service, with its `sh` and `tar`."""

import posixpath
import re
from pathlib import Path
from typing import IO, TYPE_CHECKING, Annotated, Final

from cyclopts import Parameter

from decube.cli.applications.selection import Selection
from decube.cli.kubernetes.options import Cluster, Session
from decube.cli.terminal.errors import report, translate_file_error
from decube.cli.terminal.table import escape_controls
from decube.kit.errors import DecubeError, Denied, Invalid, Unavailable

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Sequence

    from decube.kube.api import Pod

_REMOTE: Final = re.compile(r"([\w][\w.-]+|[^\W_](?=:[^\\])):(.+)", re.DOTALL)
r"""`C:\data` is a local path."""
_CONTENT: Final = (".", "..")
"""A source that ends with one of these stands for its content."""
_CHUNK_BYTES: Final = 1 << 16
_ERROR_BYTES_MAX: Final = 2000
_SEND: Final = (
    'if [ -d "$1" ]; then cd "$1" && exec tar -cf - .; fi; cd "$2" && exec tar -chf - "./$3"'
)
"""The path itself may be a link, which is followed. Links below it stay links."""
_SKIPPED_SHOWN_MAX: Final = 10


def copy(
    source: Annotated[str, Parameter(help="A local path, or SERVICE:PATH.")],
    target: Annotated[str, Parameter(help="SERVICE:PATH, or a local path.")],
    /,
    *,
    selection: Selection = Selection(),
    cluster: Cluster = Cluster(),
) -> None:
    """Copy a file or directory from a service's container, or into all of its containers.

    If the target is a directory, the copy is made in it. A source that ends with
    /. stands for its content. The image needs sh and tar. Files outside of volumes
    end with their container.

    For example:

        decube apps cp web:/app/uploads ./uploads
        decube apps cp ./logo.png web:/app/uploads
    """
    remote_source, remote_target = _REMOTE.fullmatch(source), _REMOTE.fullmatch(target)
    remote = remote_source or remote_target
    if remote is None or (remote_source and remote_target):
        raise Invalid(
            "exactly one of the two paths must be SERVICE:PATH",
            hint="begin a local path that has a colon with ./",
        )

    async def work(session: Session) -> None:
        from decube.cli.applications.services import Services

        services = await Services.read(session, selection, cluster.namespace)
        pods = await services.running_pods(remote[1])
        # A relative path begins in the working directory, and must not look like an option.
        path = posixpath.join(".", remote[2])
        if remote_source:
            await _download(services.session, pods[0], path, target)
        else:
            for pod in pods:
                await _upload(services.session, pod, source, path)

    cluster.run(work)


async def _download(session: Session, pod: Pod, source: str, target: str) -> None:
    from tempfile import TemporaryFile

    from decube.cli.applications.archives import unpack

    directory, name = posixpath.split(source.rstrip("/") or "/.")
    local, needs_directory = _local_target(target, name)
    try:
        with TemporaryFile() as file:
            await _run_script(session, pod, (_SEND, source, directory or "/", name), file.write)
            file.seek(0)
            skipped = unpack(file, name, local, needs_directory=needs_directory)
    except OSError as error:
        raise translate_file_error("write", local, error) from error
    for entry in skipped[:_SKIPPED_SHOWN_MAX]:
        report(f"warning: left out {escape_controls(entry)}: it is special, or leads outside")
    if more := len(skipped[_SKIPPED_SHOWN_MAX:]):
        report(f"warning: left out {more} more")


def _local_target(target: str, name: str) -> tuple[Path, bool]:
    """Return the path for the copy of `name`, and whether the user has asked for a directory."""
    local = Path(target)
    if not local.is_dir() or name in _CONTENT:
        return local, target.endswith("/")
    if (local / name).is_symlink():
        raise Invalid(f"{local / name} is a link, which the copy would write through")
    return local / name, False


async def _upload(session: Session, pod: Pod, source: str, target: str) -> None:
    from tempfile import TemporaryFile

    from decube.cli.applications.archives import pack

    local, output = Path(source), bytearray()
    await _run_script(session, pod, ('[ ! -d "$1" ] || echo directory', target), output.extend)
    if output:
        is_content = posixpath.basename(source.replace("\\", "/")) in _CONTENT
        directory, name = target, "" if is_content else local.name
    elif target.endswith("/"):
        raise Invalid(f"the container has no directory {target}")
    else:
        directory, name = posixpath.split(target.rstrip("/"))
    with TemporaryFile() as file:
        try:
            pack(local, name, file)
        except OSError as error:
            raise translate_file_error("read", source, error) from error
        script = ('cd "$1" && exec tar -xof -', directory)
        await _run_script(session, pod, script, lambda _: None, _chunks_of(file))


async def _chunks_of(file: IO[bytes]) -> AsyncIterator[bytes]:
    file.seek(0)
    while chunk := file.read(_CHUNK_BYTES):
        yield chunk


async def _run_script(
    session: Session,
    pod: Pod,
    script_and_arguments: Sequence[str],
    write: Callable[[bytes], object],
    stdin: AsyncIterator[bytes] | None = None,
) -> None:
    """Run a shell script in a service's container. Raises `DecubeError` unless it succeeds."""
    from decube.client.kubernetes.pod_streams import CommandStreams, execute_command

    errors, name = bytearray(), pod["metadata"]["name"]

    def keep_output(chunk: bytes) -> None:
        write(chunk)

    def keep_error(chunk: bytes) -> None:
        errors.extend(chunk[: _ERROR_BYTES_MAX - len(errors)])

    script, *arguments = script_and_arguments
    command = ("/bin/sh", "-c", script, "sh", *arguments)
    streams = CommandStreams(stdout=keep_output, stderr=keep_error, stdin=stdin)
    try:
        key = (session.namespace, name)
        container = pod["spec"]["containers"][0]["name"]
        code = await execute_command(session.api, key, container, command, streams)
    except DecubeError as error:
        if not isinstance(error, Denied | Unavailable):
            error.details = {**error.details, "hint": "copying needs /bin/sh and tar in the image"}
        raise
    if code:
        cause = " ".join(errors.decode(errors="replace").split()) or f"exit code {code}"
        raise Invalid(f"the copy has failed in the pod {name}: {escape_controls(cause)}")
