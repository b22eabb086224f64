"""Container images from the machine's busybox, as archives and in a registry."""

from __future__ import annotations

import hashlib
import io
import json
import subprocess
import tarfile
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from typing import Final

from tests.support.tar_files import extract_trusted

_OCI: Final = "application/vnd.oci.image."
BUSYBOX: Final = Path("/bin/busybox")


class Image:
    """An image with busybox as all its programs. Its own command sleeps.

    `settings` replace those of the image, and `files` are added to its own. A `layer` replaces
    all of them.
    """

    def __init__(
        self,
        environment: tuple[str, ...] = (),
        settings: dict[str, object] | None = None,
        files: dict[str, bytes] | None = None,
        layer: bytes = b"",
    ) -> None:
        self.blobs: dict[str, bytes] = {}
        stored = self._add(layer or _layer(files or {}), "layer.v1.tar")
        command = {"Cmd": ["/bin/sleep", "2147483647"], "Env": ["PATH=/bin", *environment]}
        settings = command | (settings or {})
        rootfs = {"type": "layers", "diff_ids": [stored["digest"]]}
        about = {"architecture": "amd64", "os": "linux", "config": settings, "rootfs": rootfs}
        config = self._add(json.dumps(about).encode(), "config.v1+json")
        kind = "manifest.v1+json"
        manifest = {"schemaVersion": 2, "mediaType": _OCI + kind, "config": config}
        self.manifest = self._add(json.dumps(manifest | {"layers": [stored]}).encode(), kind)
        self._files = self.blobs[str(stored["digest"])]

    def unpack(self, directory: Path) -> None:
        """Write the files of the image to a directory."""
        with tarfile.open(fileobj=io.BytesIO(self._files)) as archive:
            extract_trusted(archive, directory)

    def _add(self, data: bytes, kind: str) -> dict[str, object]:
        digest = f"sha256:{hashlib.sha256(data).hexdigest()}"
        self.blobs[digest] = data
        return {"mediaType": _OCI + kind, "digest": digest, "size": len(data)}

    def archive(self, name: str) -> bytes:
        """Return the image as a file for `ctr images import`."""
        named = self.manifest | {"annotations": {"io.containerd.image.name": name}}
        files = {
            "oci-layout": b'{"imageLayoutVersion":"1.0.0"}',
            "index.json": json.dumps({"schemaVersion": 2, "manifests": [named]}).encode(),
        }
        for digest, data in self.blobs.items():
            files["blobs/" + digest.replace(":", "/")] = data
        return _tar(files)


def _layer(files: dict[str, bytes]) -> bytes:
    listing = subprocess.run([BUSYBOX, "--list"], capture_output=True, text=True, check=True)
    links = {f"bin/{name}": "busybox" for name in listing.stdout.split() if name != "busybox"}
    folders: dict[str, None] = dict.fromkeys(("bin", "etc", "proc", "sys", "dev", "tmp"))
    users = {"etc/passwd": b"root:x:0:0::/:/bin/sh\n"}
    return _tar({**folders, **users, "bin/busybox": BUSYBOX.read_bytes(), **links, **files})


def _tar(entries: dict[str, bytes] | dict[str, bytes | str | None]) -> bytes:
    """Return an archive of directories (None), symbolic links (str) and files."""
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w") as archive:
        for name, data in entries.items():
            info = tarfile.TarInfo(name)
            info.mode = 0o755
            if data is None:
                info.type = tarfile.DIRTYPE
            elif isinstance(data, str):
                info.type, info.linkname = tarfile.SYMTYPE, data
            content = data if isinstance(data, bytes) else b""
            info.size = len(content)
            archive.addfile(info, io.BytesIO(content))
    return out.getvalue()


class Registry(BaseHTTPRequestHandler):
    """Serves `image` as `NAME:1`; images whose name begins with `private` are rejected."""

    image: Image
    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        """Respond with a manifest or blob."""
        path = self.path.partition("?")[0]  # A mirror is told the name of the registry.
        _, _, name, kind, reference = (*path.split("/"), "", "", "")[:5]
        digest = str(self.image.manifest["digest"])
        if name.startswith("private"):
            self._respond(401)
        elif not name:
            self._respond(200)
        elif kind == "manifests" and reference in ("1", digest):
            self._respond(200, digest)
        elif kind == "blobs" and reference in self.image.blobs:
            self._respond(200, reference)
        else:
            self._respond(404)

    do_HEAD = do_GET  # noqa: N815 - a name of the library

    def _respond(self, status: int, digest: str = "") -> None:
        data = self.image.blobs.get(digest, b"")
        is_manifest = digest == self.image.manifest["digest"]
        kind = str(self.image.manifest["mediaType"]) if is_manifest else "application/octet-stream"
        self.send_response(status)
        self.send_header("Content-Type", kind)
        self.send_header("Content-Length", str(len(data)))
        self.send_header("Docker-Content-Digest", digest)
        self.end_headers()
        if self.command == "GET":
            self.wfile.write(data)

    def log_message(self, *_: object) -> None:
        """Write no log."""
