"""The image that is pushed is the one that was just built, for the server's platform."""

from __future__ import annotations

import io
import json
import tarfile
import tempfile
from pathlib import Path

import pytest

from decube.images.archive import open_archive
from decube.images.builders import Build, Builder
from decube.kit.errors import Invalid

# Like Docker's snap, it cannot write to a file of the caller. An image is its Dockerfile.
DOCKER = """#!/bin/sh
cd "${0%/*}/storage"
case "$*" in
"build --help") echo "--tag $HELP" ;;
build*)
    case "$HELP,$*" in ,*--load*) exit 125 ;; ,* | *,*--load*) ;; *) exit 0 ;; esac
    [ -e ../discards ] || { cp ../Dockerfile "$3" && cp ../Dockerfile "$5"; } ;;
"save -- "*) cat "$3" ;;
"rmi -- "*) rm "$3" ;;
*) exit 125 ;;
esac
"""


def build(directory: Path, source: str, usage: str = "--load") -> str:
    (directory / "storage").mkdir(exist_ok=True)
    (directory / "Dockerfile").write_text(source)
    (program := directory / "docker").write_text(DOCKER.replace("$HELP", usage))
    program.chmod(0o755)
    Builder("docker", str(program)).build(Build(directory), "web", directory / "image.tar")
    return (directory / "image.tar").read_text()


@pytest.mark.parametrize("usage", ["--load", ""], ids=["buildx", "classic"])
def test_a_build_is_loaded_and_leaves_one_tag(tmp_path: Path, usage: str) -> None:
    """With a builder in a container, the tag stayed at the previous image, which was pushed."""
    assert build(tmp_path, "first", usage) == "first"
    assert build(tmp_path, "second", usage) == "second"
    assert [tag.name for tag in (tmp_path / "storage").iterdir()] == ["web"]


def test_a_build_without_a_result_fails_instead_of_exporting_the_previous(tmp_path: Path) -> None:
    build(tmp_path, "first")
    (tmp_path / "discards").touch()
    with pytest.raises(Invalid, match="could not export"):
        build(tmp_path, "second")


@pytest.mark.parametrize(
    ("contained", "chosen"), [(("arm64", "amd64"), "linux/amd64"), (("arm64",), "linux/arm64")]
)
def test_an_archive_of_a_mac_has_more_platforms_than_its_manifest_lists(
    tmp_path: Path, contained: tuple[str, ...], chosen: str
) -> None:
    """An image for two platforms was pushed as arm64."""
    listed = [
        {"digest": f"sha256:{name}", "platform": {"os": name if name == "unknown" else "linux"}}
        for name in ("arm64", "amd64", "unknown")
    ]
    files: dict[str, object] = {
        "manifest.json": [{"Config": "blobs/sha256/config-arm64", "Layers": []}],
        "index.json": {"manifests": [{"digest": "sha256:list"}]},
        "blobs/sha256/list": {"manifests": listed},
    }
    for name in (*contained, "unknown"):
        config = {"os": "linux", "architecture": name, "rootfs": {"diff_ids": []}}
        files[f"blobs/sha256/config-{name}"] = config
        files[f"blobs/sha256/{name}"] = {
            "config": {"digest": f"sha256:config-{name}"},
            "layers": [],
        }
    with tarfile.open(tmp_path / "image.tar", "w") as tar:
        for name, document in files.items():
            entry, content = tarfile.TarInfo(name), json.dumps(document).encode()
            entry.size = len(content)
            tar.addfile(entry, io.BytesIO(content))
    with open_archive(tmp_path / "image.tar", "linux/amd64") as archive:
        assert archive.platform == chosen


def test_docker_gets_a_temporary_dockerfile_on_its_input(tmp_path: Path) -> None:
    """Docker's snap has its own /tmp."""
    (context := tmp_path / "context").mkdir()
    (program := tmp_path / "docker").write_text(
        '#!/bin/sh\ncase "$*" in *"--file - "*) cat >"$0.image" ;; save*) cat "$0.image" ;; esac'
    )
    program.chmod(0o755)
    with tempfile.NamedTemporaryFile(buffering=0) as inline:
        inline.write(b"FROM scratch")
        source = Build(context, Path(inline.name))
        Builder("docker", str(program)).build(source, "web", tmp_path / "image.tar")
    assert (tmp_path / "image.tar").read_text() == "FROM scratch"
