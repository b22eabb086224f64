"""`/logs/`: the files and directories of the node's `/var/log`."""

from __future__ import annotations

import asyncio
import html
import os
from http import HTTPStatus
from pathlib import Path
from typing import Final
from urllib.parse import quote, unquote

from decube.kit.errors import NotFound, Unimplemented
from decube.kit.http.server import Request, Response

_ROOT: Final = Path("/var/log")
_FILE_BYTES_MAX: Final = 8 << 20
"""Of a larger file, the response has only the end."""
_TEXT: Final = "text/plain; charset=utf-8"


async def node_log_response(request: Request, root: Path = _ROOT) -> Response:
    """Return a log file or the listing of a directory. Raises `DecubeError`."""
    if "query" in request.query:
        raise Unimplemented("this node does not query its journal: run `journalctl` there")
    name = unquote(request.path.removeprefix("/logs").lstrip("/"))
    try:
        return await asyncio.to_thread(_read_log_or_directory, root, name)
    except (OSError, ValueError, RuntimeError) as error:  # also a NUL, or a loop of links
        raise NotFound(f'{root} has no log "{name}"') from error


def _read_log_or_directory(root: Path, name: str) -> Response:
    # A pod that mounts the directory could otherwise read any file through a symbolic link.
    path = (root / name).resolve(strict=True)
    if not path.is_relative_to(root.resolve()):
        raise FileNotFoundError(path)
    if path.is_dir():
        return Response(
            HTTPStatus.OK, _render_html_directory_listing(path), "text/html; charset=utf-8"
        )
    if not path.is_file():
        raise FileNotFoundError(path)
    with open(os.open(path, os.O_RDONLY | os.O_NONBLOCK), "rb") as file:  # noqa: PTH123 - no path
        if not Path(f"/proc/self/fd/{file.fileno()}").readlink().is_relative_to(root.resolve()):
            raise FileNotFoundError(path)  # It has become a link since the check.
        start = file.seek(max(0, os.fstat(file.fileno()).st_size - _FILE_BYTES_MAX))
        content = file.read(_FILE_BYTES_MAX)
    if not start:
        return Response(HTTPStatus.OK, content, _TEXT)
    content_range = ("Content-Range", f"bytes {start}-{start + len(content) - 1}/*")
    return Response(HTTPStatus.PARTIAL_CONTENT, content, _TEXT, (content_range,))


def _render_html_directory_listing(directory: Path) -> bytes:
    names = sorted(path.name + "/" * path.is_dir() for path in directory.iterdir())
    links = (f'<a href="{quote(os.fsencode(name))}">{html.escape(name)}</a>\n' for name in names)
    return f"<pre>\n{''.join(links)}</pre>\n".encode(errors="replace")
