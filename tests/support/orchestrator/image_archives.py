"""Archives of small images for `decube images push`, and that command."""

from __future__ import annotations

import gzip
import json
from typing import TYPE_CHECKING, Any

from tests.support.users import logged_in, with_token

from decube.cri.image_import import tar_archive
from decube.images.server.directory import digest_of

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from tests.support.orchestrator.server import Orchestrator


def image_config(*layers: bytes) -> dict[str, Any]:
    """Return the configuration of an image with these layers."""
    rootfs = {"type": "layers", "diff_ids": list(map(digest_of, layers))}
    return {"os": "linux", "architecture": "amd64", "rootfs": rootfs}


def write_docker_archive(file: Path, layers: Sequence[bytes]) -> Path:
    """Write an image like `docker save`. Every second layer is compressed."""
    files = {
        f"{index}/layer.tar": gzip.compress(layer) if index % 2 else layer
        for index, layer in enumerate(layers)
    }
    manifest = [{"Config": "config.json", "Layers": list(files)}]
    files["config.json"] = json.dumps(image_config(*layers)).encode()
    file.write_bytes(tar_archive(files | {"manifest.json": json.dumps(manifest).encode()}))
    return file


class Images:
    """`decube images` for the user of a token, or else of a role."""

    def __init__(self, server: Orchestrator, token: str = "", *, role: str = "edit") -> None:
        self._cli = with_token(server, token) if token else logged_in(server, role)

    def run(self, *arguments: str) -> Any:  # noqa: ANN401 - decoded JSON
        """Run a command that must succeed, and return its output."""
        done = self._cli("images", *arguments, "-o", "json")
        assert done.returncode == 0, done.stderr
        return json.loads(done.stdout)

    def error(self, *arguments: str) -> str:
        """Run a command that must fail, and return its message."""
        done = self._cli("images", *arguments)
        assert done.returncode != 0, done.stdout
        return done.stderr

    def push(self, source: Path, *options: str) -> str:
        """Push an image, and return its reference."""
        return str(self.run("push", str(source), *options)["reference"])

    def states(self, *options: str) -> dict[str, tuple[str, int]]:
        """Return the status and the number of copies of each image, by name."""
        images = self.run("list", *options)["images"]
        return {image["name"]: (image["status"], image["copies"]) for image in images}
