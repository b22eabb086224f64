"""`decube jobs files` and `download`, and the upload of files for `decube jobs run`."""

import hashlib
import os
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Annotated, BinaryIO, Final
from urllib.parse import quote

from cyclopts import Parameter

from decube.cli.jobs.arguments import parse_arguments
from decube.cli.jobs.client import job_client
from decube.cli.jobs.namespaces import (
    JobServer,
    in_namespace_of,
)
from decube.cli.jobs.output import JOB
from decube.cli.jobs.runs import RUN
from decube.cli.options import Output
from decube.cli.parsing.values import ALLOW_EMPTY
from decube.cli.resources import Object
from decube.cli.terminal.errors import report, translate_file_error
from decube.cli.terminal.output import format_size, print_line, print_list, write_bytes
from decube.cli.terminal.table import print_table
from decube.client.rest import RestClient, Upload
from decube.kit.errors import AlreadyExists, Corrupt, Invalid, NotFound, system_reason
from decube.kit.text import expand_home

_CHUNK_BYTES: Final = 1 << 20


def files(run: str, /, *, server: JobServer = JobServer(), output: Output = "table") -> None:
    """List the result files of a run, or of all steps of a workflow.

    For example:

        decube jobs files 1851234567890123456
    """
    entries = _list_files(job_client(server), run)
    if output != "table":
        _print_files(entries, output)
    elif entries:
        rows = [(file["name"], format_size(file["size_bytes"]), file["sha256"]) for file in entries]
        print_table(("NAME", "SIZE", "SHA256"), rows)
    else:
        report(f"run {RUN.parse(run)} has no files")


def download(
    run: str,
    /,
    *names: str,
    to: Annotated[
        Path,
        Parameter(
            allow_leading_hyphen=True, help="The directory; - prints one file to standard output."
        ),
        ALLOW_EMPTY,
    ] = Path(),
    force: Annotated[bool, Parameter(negative=(), help="Replace files that exist.")] = False,
    server: JobServer = JobServer(),
    output: Output = "table",
) -> None:
    """Download the result files of a run: all, or those with these names.

    A name can be a directory or a pattern. Each file is verified by its SHA-256.

    For example:

        decube jobs download 1851234567890123456 --to results
        decube jobs download 1851234567890123456 'reports/*.xml'
        decube jobs download 1851234567890123456 summary.txt --to -
    """
    from decube.client.file_batches import BATCH_BYTES_MAX, transfer_in_batches

    client = job_client(server)
    entries = _select_files(_list_files(client, run), names, RUN.parse(run))
    if str(to) == "-":
        if len(entries) != 1 or output != "table":
            raise Invalid("--to - needs the name of one file, and no -o", field="to")
        for chunk in _download_chunks(client, run, entries[0]):
            write_bytes(chunk)
        return
    for file in entries:
        if not force and os.path.lexists(to / file["name"]):
            raise AlreadyExists(f"{to / file['name']} exists", hint="--force replaces it")

    # Only this thread writes, so that Ctrl-C leaves no partial file.
    def fetch(file: Object) -> Iterable[bytes]:
        chunks = _download_chunks(client, run, file)
        return list(chunks) if file["size_bytes"] <= BATCH_BYTES_MAX else chunks

    contents = transfer_in_batches(fetch, entries, lambda file: file["size_bytes"])
    for file, content in zip(entries, contents, strict=True):
        path = _save_file(to, file, content)
        if output == "table":
            print_line(str(path))
    if output != "table":
        _print_files([file | {"path": str(to / file["name"])} for file in entries], output)


def _list_files(client: RestClient, run: str) -> list[Object]:
    from decube.jobs.file_names import PATH_BYTES_MAX, file_name_error

    entries: list[Object] = client.call("GET", f"{RUN.path(run)}/files")["files"]
    for file in entries:
        if reason := file_name_error(file["name"], PATH_BYTES_MAX):
            raise Corrupt(f"the server lists the file {file['name']!a}, which {reason}")
    return entries


def _print_files(entries: Sequence[Object], output: str) -> None:
    if output == "name":
        for file in entries:
            print_line(file["name"])
    else:
        print_list("files", entries, output)


def _select_files(entries: list[Object], patterns: Sequence[str], run: str) -> list[Object]:
    from decube.jobs.file_names import selects

    if not entries:
        raise NotFound(f"run {run} has no files", hint=f"`decube jobs status {run}` shows the run")
    patterns = [pattern.rstrip("/") for pattern in patterns] or ["*"]
    for pattern in patterns:
        if not any(selects(pattern, file["name"]) for file in entries):
            raise NotFound(
                f'run {run} has no file "{pattern}"',
                hint=f"`decube jobs files {run}` lists its files",
            )
    return [file for file in entries if any(selects(pattern, file["name"]) for pattern in patterns)]


def _save_file(directory: Path, file: Object, content: Iterable[bytes]) -> Path:
    """Write a file under another name, so that the returned path never has a part of it."""
    path = directory / str(file["name"])
    temporary = path.with_name(f".decube-download-{os.getpid()}")
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        temporary.touch(0o777 if file["is_executable"] else 0o666, exist_ok=False)
        try:
            with temporary.open("wb") as target:
                target.writelines(content)
            temporary.replace(path)
        finally:
            temporary.unlink(missing_ok=True)
    except OSError as error:
        raise translate_file_error("write", path, error) from error
    return path


def _download_chunks(client: RestClient, run: str, file: Object) -> Iterator[bytes]:
    digest = hashlib.sha256()
    with client.download(f"{RUN.path(run)}/files/{quote(file['name'])}") as (_, chunks):
        for chunk in chunks:
            digest.update(chunk)
            yield chunk
    if digest.hexdigest() != file["sha256"]:
        raise Corrupt(f"the stored file {file['name']} is damaged: it has another SHA-256")


def upload_files(client: RestClient, job: str, words: Sequence[str]) -> dict[str, str]:
    """Upload the files of `NAME=PATH` words, and return the arguments that refer to them."""
    paths = parse_arguments(words)
    _require_file_parameters(client, job, list(paths))
    arguments = {}
    for name, path in paths.items():
        try:
            # A shell does not expand `~` after `--upload=NAME=`.
            with expand_home(Path(path)).open("rb") as file:
                arguments[name] = _upload_file(client, job, file)
        except OSError as error:
            raise Invalid(f"cannot read {path}: {system_reason(error)}", field=name) from error
    return arguments


def _require_file_parameters(client: RestClient, job: str, names: Sequence[str]) -> None:
    """Reject a wrong name before the upload, and before it could pass a digest as a string."""
    parameters = client.call("GET", JOB.path(job))["job"]["env_vars"].get("args", ())
    known = [parameter["name"] for parameter in parameters if parameter.get("type") == "file"]
    for name in names:
        if name not in known:
            raise Invalid(
                f"job {job} has no parameter {name} of the type file",
                field=name,
                hint=f"`decube jobs describe {job}` lists the parameters",
            )


def _upload_file(client: RestClient, job: str, file: BinaryIO) -> str:
    if not file.seekable():  # a pipe: the digest must be known before the upload
        import shutil
        import tempfile

        with tempfile.TemporaryFile() as copy:
            shutil.copyfileobj(file, copy)
            return _upload_file(client, job, copy)
    digest = hashlib.sha256()
    for chunk in _read_chunks(file):
        digest.update(chunk)
    size = file.tell()
    upload = Upload(_read_chunks(file), size, "application/octet-stream")
    path = in_namespace_of(job, f"/api/v1/uploads/{digest.hexdigest()}/content")
    return str(client.upload(path, upload)["argument"])


def _read_chunks(file: BinaryIO) -> Iterator[bytes]:
    file.seek(0)
    while chunk := file.read(_CHUNK_BYTES):
        yield chunk
