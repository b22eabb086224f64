"""The versions, the SBOM and the image's settings of `make release`."""

from __future__ import annotations

import json
import zipfile
from itertools import pairwise
from typing import TYPE_CHECKING

import pytest
from packaging.version import Version
from tools.dist.architectures import ARCHITECTURES
from tools.dist.components import Component
from tools.dist.final import check_signing_key
from tools.dist.image import read_dockerfile_settings
from tools.dist.layers import BuildError
from tools.dist.release import VERSION, Release
from tools.dist.sbom import write_sbom
from tools.wheel_version import stamp

from decube.installation.versions import is_older

if TYPE_CHECKING:
    from pathlib import Path

TIME = "20260101000000"


@pytest.fixture
def final(tmp_path: Path) -> Release:
    return Release(tmp_path, f"{VERSION}-{TIME}-abc", ARCHITECTURES["aarch64"], TIME, is_final=True)


def test_a_final_release_has_only_the_version(final: Release) -> None:
    assert (final.version, final.package_version) == (VERSION, VERSION)
    assert final.file_stem == f"decube-{VERSION}-aarch64"


def test_pip_and_upgrade_put_a_development_build_between_two_releases(final: Release) -> None:
    development = final._replace(is_final=False).version
    patch = f"{VERSION.rpartition('.')[0]}.{Version(VERSION).micro + 1}"
    for older, newer in pairwise(["0.1.0.post20991231000000", final.version, development, patch]):
        assert Version(older) < Version(newer)
        assert is_older(older, newer)


def test_a_wheel_loses_its_time(tmp_path: Path) -> None:
    stamped = tmp_path / f"decube-1.0.0.post{TIME}-py3-none-any.whl"
    with zipfile.ZipFile(stamped, "w") as wheel:
        about = f"decube-1.0.0.post{TIME}.dist-info/METADATA"
        wheel.writestr(about, f"Version: 1.0.0.post{TIME}\n")

    exact = stamp(stamp(stamped, None), None)

    assert [file.name for file in tmp_path.iterdir()] == ["decube-1.0.0-py3-none-any.whl"]
    with zipfile.ZipFile(exact) as wheel:
        assert wheel.read("decube-1.0.0.dist-info/METADATA") == b"Version: 1.0.0\n"


def test_the_sbom_names_each_component_once_as_scanners_know_it(
    final: Release, tmp_path: Path
) -> None:
    go = Component("std", "go1.26.1", "BSD-3-Clause", "https://pkg.go.dev/std@go1.26.1")
    module = Component("go.etcd.io/bbolt", "v1.4.0", "MIT", "https://pkg.go.dev/go.etcd.io/bbolt")
    glibc = "https://snapshot.debian.org/package/glibc/2.36-9/"
    groups = {
        "etcd": [go, module],
        "runc": [go],
        "debian": [Component("libc6", "2.36-9", "LGPL-2.1-or-later", glibc)],
        "rust": [Component("fnv", "1.0.7", "Apache-2.0/MIT", "https://crates.io/crates/fnv/1.0.7")],
    }
    first = write_sbom(final, groups, tmp_path).read_text()

    found = {component["purl"]: component for component in json.loads(first)["components"]}
    assert sorted(found) == [
        "pkg:cargo/fnv@1.0.7",
        "pkg:deb/debian/libc6@2.36-9?arch=arm64&distro=debian-12&upstream=glibc",
        "pkg:golang/go.etcd.io/bbolt@v1.4.0",
        "pkg:golang/stdlib@1.26.1",
    ]
    assert found["pkg:cargo/fnv@1.0.7"]["licenses"] == [{"expression": "Apache-2.0 OR MIT"}]
    users = [entry["value"] for entry in found["pkg:golang/stdlib@1.26.1"]["properties"]]
    assert users == ["etcd", "runc"]
    assert write_sbom(final, groups, tmp_path).read_text() == first


def test_the_image_has_the_settings_of_the_dockerfile() -> None:
    settings = read_dockerfile_settings()
    assert (settings["Entrypoint"], settings["Cmd"]) == (["decube"], ["up"])
    assert settings["User"] == "1000:1000"
    assert "PATH=/opt/decube/bin:/usr/local/bin:/usr/bin:/bin" in settings["Env"]
    assert {"2379/tcp", "7980/udp"} <= settings["ExposedPorts"].keys()
    health = settings["Healthcheck"]
    assert (health["StartPeriod"], health["Retries"]) == (60 * 10**9, 3)


def test_a_wrong_signing_key_is_rejected_without_showing_it(tmp_path: Path) -> None:
    (public := tmp_path / "minisign.pub").write_text(f"untrusted comment: public\nRWQ{'b' * 53}\n")
    with pytest.raises(BuildError, match="not a secret key"):
        check_signing_key(public)
    with pytest.raises(BuildError, match="cannot read") as error:
        check_signing_key(tmp_path / "RWRTY0Iy")
    assert "RWRTY0Iy" not in str(error.value)
