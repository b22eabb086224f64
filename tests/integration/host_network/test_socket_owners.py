"""The programs behind listening sockets."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
from typing import TYPE_CHECKING

import pytest

from decube.kit.net.listening_sockets import find_socket_owners

if TYPE_CHECKING:
    from pathlib import Path

WAIT = "print(flush=True); input()"


@pytest.mark.parametrize(
    ("arguments", "program"),
    [(("-I", "./decube", "up"), "decube"), (("-m", "decube"), "decube"), (("-c", WAIT), "python")],
)
def test_python_is_named_after_its_script(
    tmp_path: Path, arguments: tuple[str, ...], program: str
) -> None:
    """A release starts `python3.15 -I .../decube`, whose ports were therefore not reserved."""
    for name in ("decube", "decube.py"):
        (tmp_path / name).write_text(WAIT)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        inode = os.fstat(listener.fileno()).st_ino
        process = subprocess.Popen(
            [sys.executable, *arguments],
            cwd=tmp_path,
            pass_fds=[listener.fileno()],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
    with process:
        assert process.stdout is not None
        process.stdout.readline()
        owner = find_socket_owners([inode])[inode]
        process.communicate(b"\n")
    assert owner.program.startswith(program)
