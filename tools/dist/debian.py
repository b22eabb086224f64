"""Downloads pinned Debian packages, with an apt whose state is separate from the machine's."""

from __future__ import annotations

import hashlib
import itertools
import json
import os
import re
from pathlib import Path
from typing import TYPE_CHECKING, Final, Literal, NamedTuple

from tools.dist.architectures import ARCHITECTURES
from tools.dist.components import Component, add_licence_texts, record_components
from tools.dist.layers import CACHE, HERE, BuildError, ensure_layer, locked, run

if TYPE_CHECKING:
    from collections.abc import Iterable

    from tools.dist.architectures import Architecture

# Debian 12's nft writes rules that the nft of older and newer machines can list.
_SUITE: Final = "bookworm"
_MIRROR: Final = os.environ.get("DEBIAN_MIRROR", "http://deb.debian.org/debian")
_KEYRING: Final = "/usr/share/keyrings/debian-archive-keyring.gpg"
_OUTDATED: Final = (
    "if Debian has replaced a package, run `python -m tools.dist --update-locks`, "
    "or set DEBIAN_MIRROR to an address of snapshot.debian.org"
)
_COMMON_LICENCES: Final = ("GPL-2", "GPL-3", "LGPL-2.1", "LGPL-3")
"""Debian's copyright files only refer to them."""
_RELEASE_LICENCES: Final = {
    "conntrack": "GPL-2.0-or-later",
    "iproute2": "GPL-2.0-only",
    "nftables": "GPL-2.0-only",
    "libbpf1": "LGPL-2.1-only OR BSD-2-Clause",
    "libbsd0": "BSD-3-Clause",
    "libc6": "LGPL-2.1-or-later",
    "libcap2": "BSD-3-Clause OR GPL-2.0-only",
    "libedit2": "BSD-3-Clause",
    "libelf1": "LGPL-3.0-or-later OR GPL-2.0-or-later",
    "libgmp10": "LGPL-3.0-or-later OR GPL-2.0-or-later",
    "libjansson4": "MIT",
    "libmd0": "BSD-3-Clause",
    "libmnl0": "LGPL-2.1-or-later",
    "libnetfilter-conntrack3": "GPL-2.0-or-later",
    "libnfnetlink0": "GPL-2.0-only",
    "libnftables1": "GPL-2.0-only",
    "libnftnl11": "GPL-2.0-or-later",
    "libseccomp-dev": "LGPL-2.1-only",  # linked into runc
    "libtinfo6": "X11",
    "libxtables12": "GPL-2.0-only",
    "zlib1g": "Zlib",
}
_IMAGE_LICENCES: Final = {
    "busybox": "GPL-2.0-only",
    "gcc-12-base": "GPL-3.0-or-later WITH GCC-exception-3.1",  # the notices of GCC's libraries
    "libc6": "LGPL-2.1-or-later",
    "libgcc-s1": "GPL-3.0-or-later WITH GCC-exception-3.1",
    "libstdc++6": "GPL-3.0-or-later WITH GCC-exception-3.1",
}
LICENCE_BY_PACKAGE: Final = _RELEASE_LICENCES | _IMAGE_LICENCES

PackageSet = Literal["debian", "image-base"]
"""The packages in every release, or those that only its container image adds."""
_NAMES: Final[dict[PackageSet, Iterable[str]]] = {
    "debian": _RELEASE_LICENCES,
    "image-base": _IMAGE_LICENCES,
}


class Package(NamedTuple):
    """A binary package, and the source package from which Debian has built it."""

    name: str
    version: str
    sha256: str
    source: str
    source_version: str


def read_lock(architecture: Architecture, name: PackageSet = "debian") -> list[Package]:
    """Return the pinned packages."""
    return [Package(**fields) for fields in json.loads(_lock_file(architecture, name).read_text())]


def ensure_unpacked(architecture: Architecture, name: PackageSet = "debian") -> Path:
    """Return a directory into which all pinned packages are unpacked."""

    def build(root: Path) -> None:
        unpack(architecture, read_lock(architecture, name), root)

    return ensure_layer(f"{name}-{architecture.name}", [_lock_file(architecture, name)], build)


def unpack(
    architecture: Architecture, packages: list[Package], root: Path, suite: str = _SUITE
) -> None:
    """Download packages, verify their checksums, and unpack them into a directory."""
    names = (f"{package.name}={package.version}" for package in packages)
    _download(architecture, root, "download", *names, suite=suite)
    for package in packages:
        (file,) = root.glob(f"{package.name}_*.deb")
        if hashlib.sha256(file.read_bytes()).hexdigest() != package.sha256:
            raise BuildError(f"{file.name} does not have the checksum of the lock file")
        run("dpkg-deb", "--extract", file, root)
        file.unlink()


def record_packages(architecture: Architecture, name: PackageSet, layer: Path) -> None:
    """Record the packages as components of a layer, with their notices."""
    root = ensure_unpacked(architecture, name)
    components = []
    for package in read_lock(architecture, name):
        source = f"https://snapshot.debian.org/package/{package.source}/{package.source_version}/"
        licence = LICENCE_BY_PACKAGE[package.name]
        components.append(Component(package.name, package.version, licence, source))
        notice = root / "usr/share/doc" / package.name / "copyright"
        add_licence_texts(layer, name, package.name, [notice])
    common = (Path("/usr/share/common-licenses", text) for text in _COMMON_LICENCES)
    add_licence_texts(layer, name, "common-licenses", common)
    record_components(layer, name, components)


def ensure_sources(architecture: Architecture, packages: Iterable[Package]) -> Path:
    """Return a directory with the source packages."""
    names = sorted({f"{package.source}={package.source_version}" for package in packages})

    def build(directory: Path) -> None:
        _download(architecture, directory, "source", "--download-only", "--only-source", *names)

    return ensure_layer("debian-sources", names, build)


def update_locks() -> None:
    """Pin the current versions of the packages."""
    for architecture, name in itertools.product(ARCHITECTURES.values(), _NAMES):
        with locked("apt"):
            options = _update_index(architecture)
            listing = run("apt-cache", *options, "show", "--no-all-versions", *_NAMES[name])
        packages = sorted(map(_parse_package, listing.strip().split("\n\n")))
        lines = ",\n".join(f"  {json.dumps(package._asdict())}" for package in packages)
        _lock_file(architecture, name).write_text(f"[\n{lines}\n]\n")


def _parse_package(paragraph: str) -> Package:
    fields = dict(re.findall(r"(?m)^(\w+): (.*)$", paragraph))
    name, version = fields["Package"], fields["Version"]
    source, _, source_version = fields.get("Source", name).partition(" ")
    return Package(name, version, fields["SHA256"], source, source_version.strip("()") or version)


def _download(
    architecture: Architecture, directory: Path, *command: str, suite: str = _SUITE
) -> None:
    with locked("apt"):
        options = _update_index(architecture, suite)
        try:
            run("apt-get", *options, *command, cwd=directory)
        except BuildError as error:
            raise BuildError(f"{error}\n{_OUTDATED}") from None


def _update_index(architecture: Architecture, suite: str = _SUITE) -> list[str]:
    """Download the index of the suite, and return the options with which apt uses only that."""
    state = CACHE / "apt" / f"{suite}-{architecture.name}"
    (state / "lists" / "partial").mkdir(parents=True, exist_ok=True)
    entry = f"[signed-by={_KEYRING} check-valid-until=no] {_MIRROR} {suite} main\n"
    (state / "sources.list").write_text(f"deb {entry}deb-src {entry}")
    settings = {
        "APT::Architecture": architecture.debian,
        "APT::Architectures": architecture.debian,
        "Acquire::Languages": "none",
        "Dir::Cache": state,
        "Dir::Etc::SourceList": state / "sources.list",
        "Dir::Etc::SourceParts": os.devnull,
        "Dir::State::Lists": state / "lists",
        "Dir::State::Status": os.devnull,
    }
    options = [f"--option={name}={value}" for name, value in settings.items()]
    run("apt-get", *options, "update", "--error-on=any")
    return options


def _lock_file(architecture: Architecture, name: PackageSet) -> Path:
    return HERE / "locks" / f"{name}-{architecture.name}.json"
