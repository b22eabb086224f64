"""Builders of images, with their storage in a test's directory."""

from __future__ import annotations

import json
import subprocess
import tempfile
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

from tests.support.tools import require
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import Iterator


@contextmanager
def private_builder(kind: str, directory: Path) -> Iterator[Path]:
    """Yield a program for `DECUBE_BUILDER`. Docker's engine is the service of a private Podman."""
    policy = directory / ".config/containers/policy.json"  # Not every package has one.
    policy.parent.mkdir(parents=True)
    policy.write_text(json.dumps({"default": [{"type": "insecureAcceptAnything"}]}))

    def wrap(name: str, command: str) -> Path:
        (script := directory / name).write_text(f'#!/bin/sh\nHOME={directory} {command} "$@"\n')
        script.chmod(0o755)
        return script

    with tempfile.TemporaryDirectory() as run:  # Podman and sockets need a short path.
        options = f"--root {directory}/root --runroot {run} --storage-driver vfs"
        if kind == "buildah":
            yield wrap(kind, f"exec {require(kind)} {options}")
            return
        options += f" --tmpdir {run}/state --events-backend none --cgroup-manager cgroupfs"
        podman = wrap("podman", f"exec {require('podman')} {options}")
        if kind == "podman":
            yield podman
            return
        docker, socket = require("docker"), Path(run, "podman.sock")
        with subprocess.Popen([podman, "system", "service", "-t0", f"unix://{socket}"]) as service:
            try:
                wait_until(socket.exists, "Podman listens")
                yield wrap(kind, f"DOCKER_BUILDKIT=0 exec {docker} --host unix://{socket}")
            finally:
                service.terminate()
