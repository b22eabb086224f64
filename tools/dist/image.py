"""Packs a release as a container image, in an OCI archive and without a container engine.

The lower layer has Debian's C libraries and BusyBox, the upper one the release. The settings are
those of `deploy/Dockerfile`, so that the manifests in `deploy/` work with either image.
"""

from __future__ import annotations

import gzip
import hashlib
import json
import re
import shlex
import shutil
import tarfile
import tempfile
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from tools.dist import debian
from tools.dist.archive import epoch_seconds, sha256_of
from tools.dist.layers import ROOT, ensure_layer, remove_matching

if TYPE_CHECKING:
    from tools.dist.architectures import Architecture
    from tools.dist.release import Release

RELEASE_DIRECTORY: Final = "opt/decube"
USER_ID: Final = 1000
_DATA_DIRECTORY: Final = "var/lib/decube"
_MEDIA_TYPE: Final = "application/vnd.oci.image."
_PATH: Final = "/usr/local/bin:/usr/bin:/bin"
_PROGRAMS: Final = """
cat chmod cp date df du env find grep gzip head hostname id kill ln ls mkdir mv nslookup ps
readlink rm rmdir sed sh sleep stat sync tail tar test touch true uname wc wget
"""
_FILES: Final = {
    "etc/passwd": "root:x:0:0::/root:/bin/sh\n"
    f"decube:x:{USER_ID}:{USER_ID}::/{_DATA_DIRECTORY}:/bin/false\n"
    "nobody:x:65534:65534::/nonexistent:/bin/false\n",
    "etc/group": f"root:x:0:\ndecube:x:{USER_ID}:\nnogroup:x:65534:\n",
    "etc/hosts": "127.0.0.1 localhost\n::1 localhost\n",
    "etc/nsswitch.conf": "hosts: files dns\n",
}


def ensure_base(architecture: Architecture) -> Path:
    """Return the layer with the least that a release needs from a machine."""
    packages = debian.ensure_unpacked(architecture, "image-base")

    def build(root: Path) -> None:
        shutil.copytree(packages, root, symlinks=True, dirs_exist_ok=True)
        remove_matching(root, ["usr/share", "usr/lib/*/gconv"])
        for program in _PROGRAMS.split():
            (root / "bin" / program).symlink_to("busybox")
        for path, text in _FILES.items():
            (root / path).write_text(text)
        for directory in ("dev", "proc", "tmp", "usr/bin", RELEASE_DIRECTORY, _DATA_DIRECTORY):
            (root / directory).mkdir(parents=True, exist_ok=True)
        debian.record_packages(architecture, "image-base", root)

    return ensure_layer(f"image-{architecture.name}", [packages.name, Path(__file__)], build)


def write_image(release: Release, output: Path) -> Path:
    """Write the archive into a directory. The image is called `decube:VERSION`."""
    archive = output / f"{release.file_stem}-image.tar"
    seconds = epoch_seconds(release.time)
    with tempfile.TemporaryDirectory(prefix=".partial-", dir=release.directory.parent) as scratch:
        layout = Path(scratch)
        (layout / "blobs/sha256").mkdir(parents=True)
        trees = {".": ensure_base(release.architecture), RELEASE_DIRECTORY: release.directory}
        layers = dict(_add_layer(layout, tree, path, seconds) for path, tree in trees.items())
        _add_metadata(layout, release, layers)
        with tarfile.open(archive, "w") as file:
            for path in sorted(layout.iterdir()):
                file.add(path, path.name, filter=lambda entry: _normalize(entry, seconds))
    return archive


def read_dockerfile_settings() -> dict[str, Any]:
    """Return the `config` of an image, from the last stage of the Dockerfile."""
    stage = (ROOT / "deploy/Dockerfile").read_text().replace("\\\n", " ").rpartition("\nFROM ")[2]
    given = dict(re.findall(r"(?m)^([A-Z]+) (.*)$", stage))
    options, _, check = given["HEALTHCHECK"].partition("CMD ")
    health = {
        name.title().replace("-", ""): int(number) * (10**9 if unit else 1)
        for name, number, unit in re.findall(r"--([a-z-]+)=(\d+)(s?) ", options)
    }
    ports = (port if "/" in port else f"{port}/tcp" for port in given["EXPOSE"].split())
    return {
        "User": given["USER"],
        "Env": shlex.split(given["ENV"].replace("$PATH", _PATH)),
        "Entrypoint": json.loads(given["ENTRYPOINT"]),
        "Cmd": json.loads(given["CMD"]),
        "ExposedPorts": {port: {} for port in ports},
        "Volumes": {given["VOLUME"]: {}},
        "StopSignal": given["STOPSIGNAL"],
        "Healthcheck": {"Test": ["CMD", *json.loads(check)], **health},
    }


def _add_metadata(layout: Path, release: Release, layers: dict[str, dict[str, Any]]) -> None:
    """Describe the image. `layers` has descriptors, by the digest of the uncompressed layer."""
    platform = {"architecture": release.architecture.debian, "os": "linux"}
    labels = {"title": "DeCube", "version": release.version}
    settings = read_dockerfile_settings() | {
        "Labels": {f"org.opencontainers.image.{name}": text for name, text in labels.items()}
    }
    created = datetime.fromtimestamp(epoch_seconds(release.time), UTC).isoformat()
    rootfs = {"type": "layers", "diff_ids": list(layers)}
    document = {**platform, "created": created, "config": settings, "rootfs": rootfs}
    config = _add_json(layout, "config", document)
    content = {"config": config, "layers": list(layers.values())}
    header = {"schemaVersion": 2, "mediaType": f"{_MEDIA_TYPE}manifest.v1+json"}
    names = {
        "io.containerd.image.name": f"docker.io/library/decube:{release.version}",
        "org.opencontainers.image.ref.name": release.version,
    }
    manifest = _add_json(layout, "manifest", header | content)
    manifest |= {"platform": platform, "annotations": names}
    # Docker's classic image store reads only this.
    for_docker = {
        "Config": _blob_path(config),
        "RepoTags": [f"decube:{release.version}"],
        "Layers": [_blob_path(layer) for layer in layers.values()],
    }
    (layout / "manifest.json").write_text(json.dumps([for_docker]))
    (layout / "index.json").write_text(json.dumps({"schemaVersion": 2, "manifests": [manifest]}))
    (layout / "oci-layout").write_text(json.dumps({"imageLayoutVersion": "1.0.0"}))


def _add_layer(layout: Path, tree: Path, path: str, seconds: int) -> tuple[str, dict[str, Any]]:
    """Add a tree as a layer. Returns the digest of its tar archive, and its descriptor."""
    file = layout / "partial"
    with (
        file.open("wb") as raw,
        gzip.GzipFile("", "wb", compresslevel=6, fileobj=raw, mtime=0) as compressed,
        tarfile.open(fileobj=compressed, mode="w|", format=tarfile.GNU_FORMAT) as layer,
    ):
        for source in (tree, *sorted(tree.rglob("*"))):
            layer.inodes.clear()  # Which files are hard links depends on the cache.
            name = str(path / source.relative_to(tree))
            layer.add(source, name, recursive=False, filter=lambda e: _normalize(e, seconds))
    with gzip.open(file) as content:
        digest = hashlib.file_digest(content, "sha256").hexdigest()
    return f"sha256:{digest}", _add_blob(layout, file, "layer.v1.tar+gzip")


def _normalize(entry: tarfile.TarInfo, seconds: int) -> tarfile.TarInfo:
    owner = USER_ID if entry.name == _DATA_DIRECTORY else 0
    usual_mode = 0o755 if entry.mode & 0o100 else 0o644
    mode = {_DATA_DIRECTORY: 0o700, "tmp": 0o1777}.get(entry.name, usual_mode)
    return entry.replace(
        uid=owner, gid=owner, uname="", gname="", mode=mode, mtime=seconds, deep=False
    )


def _add_json(layout: Path, kind: str, document: dict[str, Any]) -> dict[str, Any]:
    (file := layout / "partial").write_text(json.dumps(document))
    return _add_blob(layout, file, f"{kind}.v1+json")


def _add_blob(layout: Path, file: Path, media_type: str) -> dict[str, Any]:
    descriptor = {
        "mediaType": _MEDIA_TYPE + media_type,
        "digest": f"sha256:{sha256_of(file)}",
        "size": file.stat().st_size,
    }
    file.rename(layout / _blob_path(descriptor))
    return descriptor


def _blob_path(descriptor: dict[str, Any]) -> str:
    return f"blobs/{descriptor['digest'].replace(':', '/')}"
