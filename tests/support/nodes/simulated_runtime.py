"""`decube simulate runtime` in place of a private containerd, with the same images and network."""

from __future__ import annotations

import asyncio
import json
import subprocess
from typing import TYPE_CHECKING, Any

from tests.support.nodes.containerd import IMAGE, Containerd
from tools.servers import DECUBE

from decube.cri.client import ContainerRuntime

if TYPE_CHECKING:
    from pathlib import Path

    from tests.support.nodes.images import Image


class SimulatedRuntime(Containerd):
    """The process. Its pods end with it."""

    @property
    def faults(self) -> Path:
        """The file with errors and delays."""
        return self.directory / "faults.yaml"

    def images(self) -> list[dict[str, Any]]:
        """Return what can be pulled."""
        names = [IMAGE, *(f"{self.registry}/{name}:1" for name in ("tool", "other"))]
        sleeps = {"command": ["/bin/sleep", "2147483647"], "environment": {"PATH": "/bin"}}
        private = {"names": [f"{self.registry}/private:1"], "problem": "401 Unauthorized"}
        return [{"names": names, "root": str(self.directory / "image"), **sleeps}, private]

    def start(self) -> None:
        """Start the process, and wait until it responds."""
        images = self.directory / "images.yaml"
        images.write_text(json.dumps(self.images()))
        options = {
            "--socket": self.socket,
            "--images": images,
            "--faults": self.faults,
            "--cni-dir": self.directory / "cni",
        }
        command = [DECUBE, "simulate", "runtime"]
        command += [str(part) for pair in options.items() for part in pair]
        with self.network.entered(), (self.directory / "log").open("ab") as log:
            self._process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log)
        assert self._process.stdout is not None
        with self._process.stdout as output:
            assert b"ready" in output.readline(), (self.directory / "log").read_text()

    def add(self, image: Image, name: str) -> None:
        """Take an image from the list."""
        image.unpack(self.directory / "image")

        async def pull() -> None:
            runtime = ContainerRuntime(self.socket)
            await runtime.images.pull(name)
            await runtime.close()

        asyncio.run(pull())
