"""Builds single-layer OCI image archives, and imports archives into containerd with `ctr`."""

from __future__ import annotations

import asyncio
import hashlib
import io
import json
import tarfile
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from decube.cri.image_names import validated_full_name
from decube.kit.architecture import cpu_architecture
from decube.kit.process.subprocesses import run_program
from decube.kit.release import running_release

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

_SHELL: Final = "/bin/sh"
_OCI_MEDIA_TYPE_PREFIX: Final = "application/vnd.oci.image."
_EXECUTABLE_MODE: Final = 0o755


async def import_archive(socket: Path, file: Path) -> None:
    """Import an image archive into containerd's `k8s.io` namespace. Raises `DecubeError`."""
    ctr = ("ctr", "--address", str(socket), "--namespace", "k8s.io")
    # A release's ctr may meet the machine's containerd 1.6, which lacks the transfer service.
    options = ("--local",) if running_release() else ()
    await run_program(*ctr, "images", "import", *options, str(file))


async def import_image(socket: Path, archive: bytes) -> None:
    """Import an image archive from memory. Raises `DecubeError`."""
    with tempfile.NamedTemporaryFile() as file:
        file.write(archive)
        file.flush()
        await import_archive(socket, Path(file.name))


async def import_directory(socket: Path, directory: Path, name: str) -> None:
    """Import a directory as an image whose command is `/bin/sh`. Raises `DecubeError`."""
    full = validated_full_name(name)
    layer = await asyncio.to_thread(directory_archive, directory)
    await import_image(socket, image_archive(full, layer, cpu_architecture(), [_SHELL]))


def image_archive(name: str, layer: bytes, architecture: str, command: Sequence[str] = ()) -> bytes:
    """Return an OCI image archive whose only layer is the tar archive `layer`."""
    files: dict[str, bytes] = {"oci-layout": b'{"imageLayoutVersion":"1.0.0"}'}

    def add_blob(media_type: str, data: bytes) -> dict[str, Any]:
        digest = hashlib.sha256(data).hexdigest()
        files[f"blobs/sha256/{digest}"] = data
        return {
            "mediaType": _OCI_MEDIA_TYPE_PREFIX + media_type,
            "digest": f"sha256:{digest}",
            "size": len(data),
        }

    layer_descriptor = add_blob("layer.v1.tar", layer)
    config = {
        "architecture": architecture,
        "os": "linux",
        "config": {"Cmd": command, "Env": ["PATH=/usr/sbin:/usr/bin:/sbin:/bin"]},
        "rootfs": {"type": "layers", "diff_ids": [layer_descriptor["digest"]]},
    }
    media_type = "manifest.v1+json"
    manifest = {
        "schemaVersion": 2,
        "mediaType": _OCI_MEDIA_TYPE_PREFIX + media_type,
        "config": add_blob("config.v1+json", json.dumps(config).encode()),
        "layers": [layer_descriptor],
    }
    manifest_descriptor = add_blob(media_type, json.dumps(manifest).encode())
    manifest_descriptor["annotations"] = {"io.containerd.image.name": name}
    files["index.json"] = json.dumps(
        {"schemaVersion": 2, "manifests": [manifest_descriptor]}
    ).encode()
    return tar_archive(files)


def tar_archive(files: Mapping[str, bytes]) -> bytes:
    """Return a tar archive of executable files."""
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w") as archive:
        for name, data in files.items():
            entry = tarfile.TarInfo(name)
            entry.mode, entry.size = _EXECUTABLE_MODE, len(data)
            archive.addfile(entry, io.BytesIO(data))
    return out.getvalue()


def directory_archive(directory: Path) -> bytes:
    """Return a tar archive of a directory, with all files owned by root."""
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w") as archive:
        archive.add(directory, arcname=".", filter=_owned_by_root)
    return out.getvalue()


def _owned_by_root(entry: tarfile.TarInfo) -> tarfile.TarInfo:
    entry.uid = entry.gid = 0
    entry.uname = entry.gname = "root"
    return entry
