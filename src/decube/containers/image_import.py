"""Adds images to containerd without a registry, by its own client `ctr`."""

from __future__ import annotations

import asyncio
import hashlib
import io
import json
import platform
import tarfile
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from decube.containers.image_names import name_of_new
from decube.kit.programs import run_program

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

ARCHITECTURES: Final = {"x86_64": "amd64", "aarch64": "arm64"}
"""What images call the processors that Linux names so."""
_SHELL: Final = "/bin/sh"


async def add_archive(socket: Path, file: Path) -> None:
    """Add the images of an archive, for pods. Raises `DecubeError`."""
    own = ("ctr", "--address", str(socket), "--namespace", "k8s.io")
    await run_program(*own, "images", "import", str(file))


async def add_image(socket: Path, archive: bytes) -> None:
    """Add the image of an archive in memory. Raises `DecubeError`."""
    with tempfile.NamedTemporaryFile() as file:
        file.write(archive)
        file.flush()
        await add_archive(socket, Path(file.name))


async def add_directory(socket: Path, directory: Path, name: str) -> None:
    """Add an image with the files of a directory; its command is a shell. Raises `DecubeError`."""
    full, machine = name_of_new(name), platform.machine()
    layer = await asyncio.to_thread(directory_archive, directory)
    await add_image(
        socket, image_archive(full, layer, ARCHITECTURES.get(machine, machine), [_SHELL])
    )


# MERGED Writes container images of one layer, as archives that each runtime can import (OCI).

_OCI: Final = "application/vnd.oci.image."
_PROGRAM_MODE: Final = 0o755


def image_archive(name: str, layer: bytes, architecture: str, command: Sequence[str] = ()) -> bytes:
    """Return an archive with an image, whose files are those of a tar archive."""
    files: dict[str, bytes] = {"oci-layout": b'{"imageLayoutVersion":"1.0.0"}'}

    def add(kind: str, data: bytes) -> dict[str, Any]:
        digest = hashlib.sha256(data).hexdigest()
        files[f"blobs/sha256/{digest}"] = data
        return {"mediaType": _OCI + kind, "digest": f"sha256:{digest}", "size": len(data)}

    stored = add("layer.v1.tar", layer)
    about = {
        "architecture": architecture,
        "os": "linux",
        "config": {"Cmd": command, "Env": ["PATH=/usr/sbin:/usr/bin:/sbin:/bin"]},
        "rootfs": {"type": "layers", "diff_ids": [stored["digest"]]},
    }
    kind = "manifest.v1+json"
    manifest = {
        "schemaVersion": 2,
        "mediaType": _OCI + kind,
        "config": add("config.v1+json", json.dumps(about).encode()),
        "layers": [stored],
    }
    named = add(kind, json.dumps(manifest).encode())
    named["annotations"] = {"io.containerd.image.name": name}
    files["index.json"] = json.dumps({"schemaVersion": 2, "manifests": [named]}).encode()
    return tar_archive(files)


def tar_archive(files: Mapping[str, bytes]) -> bytes:
    """Return an archive with programs."""
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w") as archive:
        for name, data in files.items():
            entry = tarfile.TarInfo(name)
            entry.mode, entry.size = _PROGRAM_MODE, len(data)
            archive.addfile(entry, io.BytesIO(data))
    return out.getvalue()


def directory_archive(directory: Path) -> bytes:
    """Return an archive with all files of a directory, as root's."""
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w") as archive:
        archive.add(directory, arcname=".", filter=_of_root)
    return out.getvalue()


def _of_root(entry: tarfile.TarInfo) -> tarfile.TarInfo:
    entry.uid = entry.gid = 0
    entry.uname = entry.gname = "root"
    return entry
