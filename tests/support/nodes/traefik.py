"""The image of the add-on `ingress`, built from conda-forge's Traefik."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from tests.support.nodes.images import Image
from tests.support.tools import require

TRAEFIK_IMAGE: Final = "docker.io/library/traefik:v3.8.3"
"""The name that the add-on pins, so that it needs no `--image`. The program can be earlier."""
_LOADER: Final = "lib64/ld-linux-x86-64.so.2"


def write_traefik_archive(directory: Path) -> Path:
    """Write `traefik.tar` (270 MB) for the image directory of a node, or skip the test."""
    require("busybox")
    # The program needs no library, but it is position-independent, and so needs the loader.
    files = {
        "bin/traefik": require("traefik").read_bytes(),
        _LOADER: Path("/", _LOADER).read_bytes(),
    }
    image = Image(settings={"Entrypoint": ["/bin/traefik"], "Cmd": []}, files=files)
    directory.mkdir(parents=True, exist_ok=True)
    archive = directory / "traefik.tar"
    archive.write_bytes(image.archive(TRAEFIK_IMAGE))
    return archive
