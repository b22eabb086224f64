"""Opens, installs and runs the files of a final release, as their users would.

The blank machine is the base of the container image. One data directory passes from each
architecture to the next, and back to the first.
"""

from __future__ import annotations

import json
import os
import sys
import tempfile
import zipfile
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

from tools.dist import image, interpreter
from tools.dist.architectures import host_architecture
from tools.dist.archive import sha256_of
from tools.dist.deb import PACKAGE_DIRECTORY
from tools.dist.dependencies import uv_program
from tools.dist.go_programs import PROJECTS
from tools.dist.layers import (
    CACHE,
    HERE,
    BuildError,
    copy_file,
    copy_tree,
    regular_files,
    run,
    run_concurrently,
)
from tools.dist.release import VERSION
from tools.dist.sandbox import run_as_root, run_in_root

if TYPE_CHECKING:
    from collections.abc import Sequence

    from tools.dist.architectures import Architecture

_SMOKE_TEST: Final = HERE / "files/smoke_test.py"
_VERSION_LINE: Final = f"decube {VERSION}\n"
_OTHER_VERSION_OPTIONS: Final = {
    **dict.fromkeys(("etcdctl", "etcdutl", "helm", "restic"), "version"),
    **dict.fromkeys(("ip", "bridge"), "-V"),
    "containerd-shim-runc-v2": "-v",
}
_LOAD_MODULES: Final = """
import ctypes, os, pathlib
for file in pathlib.Path("python").rglob("*.so"):
    ctypes.CDLL(file.resolve(), os.RTLD_NOW)
"""
_START_IMAGE: Final = """
"$@" >/tmp/log 2>&1 &
until decube health >/dev/null 2>&1; do
  kill -0 $! || { cat /tmp/log >&2; exit 1; }
  sleep 1
done
wget -q -O - http://127.0.0.1:2379/version
kill $!
wait $!
"""


def check_files(files: Path, architectures: Sequence[Architecture]) -> None:
    """Check the files in a directory. Raises `BuildError`."""
    run("sha256sum", "--check", "--strict", "SHA256SUMS", cwd=files)
    _expect("install.sh", run("sh", files / "install.sh", "--help"), "Usage:")
    with zipfile.ZipFile(files / f"decube-{VERSION}-manual.zip") as manual:
        first_page = manual.read(f"decube-{VERSION}-manual/index.html").decode()
        _expect("the manual", first_page, f"DeCube {VERSION}")
    _check_client_wheel(_find(files, "decube_client-*.whl"))
    with tempfile.TemporaryDirectory(prefix=".partial-", dir=CACHE) as scratch:
        releases, steps = {}, []
        for architecture in architectures:
            archive = files / f"decube-{VERSION}-{architecture.name}.tar.gz"
            release = releases[architecture] = unpack_archive(archive, Path(scratch, archive.name))
            steps += [
                partial(check_programs, release, architecture),
                partial(_check_packages, files, release, architecture),
                partial(_check_image, files, release, architecture),
            ]
        run_concurrently(steps)
        # These have timeouts, so they run alone.
        if host_architecture() in architectures:
            _check_wheel(_find(files, f"decube-*_{host_architecture().name}.whl"))
        check_clusters(releases, VERSION, Path(scratch, "data"))


def unpack_archive(archive: Path, directory: Path) -> Path:
    """Unpack an archive into a new directory, and return its release."""
    directory.mkdir()
    run("tar", "--extract", "--file", archive, "--directory", directory)
    return _find(directory, "*")


def check_programs(release: Path, architecture: Architecture) -> None:
    """Start each bundled program, and load each compiled module of Python."""
    _announce(f"the programs for {architecture.name}")
    paths = [path for project in PROJECTS for path in project.programs]
    paths += ["libexec/ip", "libexec/bridge"]
    commands = [
        f"{path} {_OTHER_VERSION_OPTIONS.get(Path(path).name, '--version')}" for path in paths
    ]
    for name in ("nft", "conntrack"):
        if architecture == host_architecture():
            commands += [f"libexec/{name} --version"]
        else:  # They begin with a socket of netfilter, which QEMU does not emulate.
            commands += [f"lib/ld.so --inhibit-cache --library-path lib --list lib/bin/{name}"]
    commands += [f"{interpreter.EXECUTABLE} -I -c '{_LOAD_MODULES}'"]
    script = "\n".join([f"cd /{image.RELEASE_DIRECTORY}", *commands])
    _run_release(release, architecture, "sh", "-exc", script)


def check_clusters(releases: dict[Architecture, Path], version: str, data: Path) -> None:
    """Run `decube dev` of each release with the smoke test, all on one data directory."""
    copy_file(_SMOKE_TEST, data / _SMOKE_TEST.name)
    order = list(releases)
    earlier: list[str] = []
    for architecture in [*order, order[0]]:
        _announce(f"a cluster on {architecture.name}, with data from {earlier or 'nowhere'}")
        cluster = ("decube", "dev", "--simulated", "--demo", "--data-dir=/var/lib/decube/cluster")
        python = f"/{image.RELEASE_DIRECTORY}/{interpreter.EXECUTABLE}"
        test = (python, "-I", f"/var/lib/decube/{_SMOKE_TEST.name}", version, architecture.debian)
        name = f"{architecture.debian}-{len(earlier)}"
        command = (*cluster, "--", *test, name, *earlier)
        _run_release(releases[architecture], architecture, *command, data=data)
        earlier.append(name)


def _run_release(
    release: Path, architecture: Architecture, *command: str, data: Path | None = None
) -> str:
    directory = f"/{image.RELEASE_DIRECTORY}"
    mounts = {directory: release} | ({"/var/lib/decube": data} if data else {})
    variables = {"PATH": f"{directory}/bin:/bin", "HOME": "/tmp"}  # noqa: S108 - the sandbox's
    root = image.ensure_base(architecture)
    return run_in_root(architecture, root, *command, mounts=mounts, variables=variables)


def _check_packages(files: Path, release: Path, architecture: Architecture) -> None:
    """Install each package with its package manager, run it, and remove it."""
    deb = files / f"decube_{VERSION}_{architecture.debian}.deb"
    rpm = files / f"decube-{VERSION}-1.{architecture.name}.rpm"
    # The blank machine has the dependencies, but no database that says so.
    dpkg = ("dpkg", "--force-depends,architecture,unsafe-io,bad-path", f"--log={os.devnull}")
    steps = {
        deb: (dpkg, ("--install", deb), ("--purge", f"decube:{architecture.debian}")),
        rpm: (("rpm", "--nodeps"), ("--install", "--ignorearch", rpm), ("--erase", "decube")),
    }
    _expect(deb.name, run("dpkg-deb", "--field", deb, "Version"), f"{VERSION}\n")
    for package, (manager, install, remove) in steps.items():
        _announce(package.name)
        with tempfile.TemporaryDirectory(prefix=".partial-", dir=CACHE) as scratch:
            copy_tree(image.ensure_base(architecture), root := Path(scratch, "root"))
            (root / image.RELEASE_DIRECTORY).rmdir()
            printed = run_as_root(architecture, *manager, f"--root={root}", *install)
            _expect(package.name, printed, "decube install")
            _compare(package, release, root / PACKAGE_DIRECTORY)
            _compare(package, release, _find(root, "opt/decube/releases/*"))
            version = run_in_root(architecture, root, "decube", "version")
            _expect(package.name, version, _VERSION_LINE)
            run_as_root(architecture, *manager, f"--root={root}", *remove)
            if (root / "opt/decube").exists():
                raise BuildError(f"the removal of {package.name} leaves files in /opt/decube")


def _check_image(files: Path, release: Path, architecture: Architecture) -> None:
    """Unpack the image with umoci, which verifies its digests, and run its own command."""
    archive = files / f"decube-{VERSION}-{architecture.name}-image.tar"
    _announce(archive.name)
    with tempfile.TemporaryDirectory(prefix=".partial-", dir=CACHE) as scratch:
        bundle, data = Path(scratch, "bundle"), Path(scratch, "data")
        run("tar", "--extract", "--file", archive, "--directory", scratch)
        run("umoci", "unpack", "--rootless", "--image", f"{scratch}:{VERSION}", bundle)
        _compare(archive, release, bundle / "rootfs" / image.RELEASE_DIRECTORY)
        process = json.loads((bundle / "config.json").read_text())["process"]
        data.mkdir(mode=0o700)
        printed = run_in_root(
            architecture,
            bundle / "rootfs",
            *("sh", "-ec", _START_IMAGE, "sh", *process["args"]),
            mounts={"/var/lib/decube": data},
            variables=dict(variable.split("=", 1) for variable in process["env"]),
        )
    _expect(archive.name, printed, f'"decube":"{VERSION}"')


def _check_wheel(wheel: Path) -> None:
    with tempfile.TemporaryDirectory() as scratch:
        programs = _install_wheel(wheel, Path(scratch))
        test = (programs / "python", _SMOKE_TEST, VERSION, host_architecture().debian, "wheel")
        command = (programs / "decube", "dev", "--temporary", "--demo", "--", *test)
        run(*command, variables={"PATH": f"{programs}:{os.defpath}", "no_proxy": "*"})


def _check_client_wheel(wheel: Path) -> None:
    with tempfile.TemporaryDirectory() as scratch:
        _install_wheel(wheel, Path(scratch))


def _install_wheel(wheel: Path, venv: Path) -> Path:
    """Install a wheel with the dependencies that it states, and return the venv's programs."""
    _announce(wheel.name)
    run(uv_program(), "venv", "--python", sys.executable, venv, cwd=venv)
    run(uv_program(), "pip", "install", "--python", venv / "bin/python", wheel, cwd=venv)
    _expect(wheel.name, run(venv / "bin/decube", "version", cwd=venv), _VERSION_LINE)
    return venv / "bin"


def _compare(file: Path, release: Path, directory: Path) -> None:
    """Reject a directory whose files or their modes differ from those of the archive."""
    expected, found = (
        {
            (path.relative_to(root), path.stat().st_mode, sha256_of(path))
            for path in regular_files(root)
        }
        for root in (release, directory)
    )
    if differing := sorted({str(path) for path, _, _ in expected ^ found}):
        raise BuildError(f"{file.name} differs from the archive: {', '.join(differing[:10])}")


def _find(directory: Path, pattern: str) -> Path:
    found = list(directory.glob(pattern))
    if len(found) != 1:
        raise BuildError(f"{directory} has {len(found)} files like {pattern} instead of one")
    return found[0]


def _expect(what: str, output: str, text: str) -> None:
    if text not in output:
        raise BuildError(f"the output of {what} lacks {text!r}:\n{output[:2000]}")


def _announce(what: str) -> None:
    sys.stderr.write(f"dist: checking {what}\n")  # in one piece, for threads
