"""Downloads of result files."""

from __future__ import annotations

import hashlib
import json
import os
import subprocess
from typing import TYPE_CHECKING

import pytest
from tests.support.cli import COMMAND_SECONDS_MAX, Cli
from tests.support.network.http_server import responding, send

if TYPE_CHECKING:
    from http.server import BaseHTTPRequestHandler
    from pathlib import Path


@pytest.mark.parametrize("size", [100_000, 1_100_000], ids=["buffered", "streamed"])
def test_a_file_without_room_ends_the_download_as_exhausted(tmp_path: Path, size: int) -> None:
    """It had the exit code of a wrong command line."""
    content = bytes(size)
    file = {"name": "a", "size_bytes": size, "sha256": hashlib.sha256(content).hexdigest()}
    listing = {"files": [{**file, "is_executable": False}]}

    def respond(request: BaseHTTPRequestHandler) -> None:
        is_listing = request.path.endswith("/files")
        send(request, json.dumps(listing).encode() if is_listing else content)

    with responding(respond) as address:
        command = [Cli.program(), "jobs", "download", "1", "--to", tmp_path, "--address", address]
        done = subprocess.run(
            ["sh", "-c", 'ulimit -f 1; exec "$@"', "sh", *command],
            env={**os.environ, "DECUBE_TOKEN": "unused"},
            capture_output=True,
            text=True,
            check=False,
            timeout=COMMAND_SECONDS_MAX,
        )
    assert (done.returncode, done.stderr) == (
        9,
        f"decube: cannot write {tmp_path}/a: file too large\n",
    )
    assert not list(tmp_path.iterdir())
