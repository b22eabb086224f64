"""`make release`: builds all files of a final release, checks them, and signs their checksums.

The output directory appears only when every check has passed.
"""

from __future__ import annotations

import shlex
import shutil
import subprocess
import sys
import time
import zipfile
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

from tools.dist import advisories, image, sandbox
from tools.dist.archive import epoch_seconds, write_archive, write_checksums
from tools.dist.build import portable_release
from tools.dist.checks import check_files
from tools.dist.client_wheel import build_client_wheel
from tools.dist.components import read_components
from tools.dist.deb import write_package
from tools.dist.layers import (
    CACHE,
    ROOT,
    BuildError,
    empty_directory,
    locked,
    regular_files,
    run,
    run_concurrently,
)
from tools.dist.notices import write_notices, write_sources
from tools.dist.release import VERSION
from tools.dist.rpm import write_rpm
from tools.dist.sbom import write_sbom
from tools.dist.wheel import rust_target
from tools.wheel_version import build_time

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from tools.dist.architectures import Architecture

UNCHECKED: Final = CACHE / "unchecked"
"""The files stay here after a failed check."""
_CHECKSUMS: Final = "SHA256SUMS"
_PACKAGE_BY_PROGRAM: Final = {
    "bwrap": "bubblewrap",
    "dpkg-deb": "dpkg",
    "rpmbuild": "rpm",
    "umoci": "umoci",
}
_SECRET_KEY_START: Final = b"RWQAAEIy", b"RWRTY0Iy"
"""The algorithms in the second line of a secret key: without a password, and with one."""


def make_release(
    output: Path, architectures: Sequence[Architecture], key: Path | None, *, has_sources: bool
) -> None:
    """Build, check and sign. The new files replace the directory `output`. Raises `BuildError`."""
    check_commit(ROOT)
    if key:
        check_signing_key(key)
    _check_machine(architectures)
    advisories.check_advisories()
    commit_time = build_time()
    with locked("release"):
        files = empty_directory(UNCHECKED)
        run_concurrently(
            partial(_build_architecture, files, architecture, commit_time, has_sources=has_sources)
            for architecture in architectures
        )
        build_client_wheel(files)
        _write_manual(files, commit_time)
        shutil.copy(ROOT / "deploy/install.sh", files)
        write_checksums(regular_files(files), files / _CHECKSUMS)
        check_commit(ROOT)  # A build takes long enough for an edit.
        try:
            check_files(files, architectures)
        except BuildError as error:
            raise BuildError(f"{error}\nthe unchecked files are in {files}") from None
        shutil.rmtree(output, ignore_errors=True)
        output.parent.mkdir(parents=True, exist_ok=True)
        shutil.move(files, output)
    if not has_sources:
        print("dist: to give the release to others, the GPL requires SOURCES=1", file=sys.stderr)
    if key:
        sign_checksums(output / _CHECKSUMS, key)
    else:
        print("dist: without SIGNING_KEY, the release is not signed", file=sys.stderr)


def check_commit(clone: Path) -> None:
    """Reject a clone with changes, and a version that another commit was released as."""
    if changes := run("git", "status", "--porcelain", "--untracked-files=normal", cwd=clone):
        raise BuildError(
            f"a release needs a clone without changes, but this one has:\n{changes}"
            "commit them, or get a development build from `make dist`"
        )
    tags = ("git", "tag", "--list", f"v{VERSION}")
    if run(*tags, cwd=clone) and not run(*tags, "--points-at=HEAD", cwd=clone):
        raise BuildError(f"v{VERSION} is another commit: raise the version in pyproject.toml")


def check_signing_key(key: Path) -> None:
    """Reject what minisign would reject only after the build."""
    try:
        with key.open("rb") as file:
            content = file.read(4096)
    except OSError as error:
        # The message leaves out the value, which may be the key instead of its path.
        raise BuildError(f"cannot read the file of SIGNING_KEY: {error.strerror}") from None
    if not content.partition(b"\n")[2].startswith(_SECRET_KEY_START):
        raise BuildError(f"{key} is not a secret key of minisign: `minisign -G` creates one")
    if not shutil.which("minisign"):
        raise BuildError("signing needs minisign: apt-get install minisign")


def sign_checksums(checksums: Path, key: Path) -> None:
    """Write `SHA256SUMS.minisig`. minisign asks for the key's password, if it has one."""
    command = ("minisign", "-S", "-s", str(key), "-m", str(checksums), "-t", f"decube {VERSION}")
    if subprocess.run(command, check=False).returncode:
        raise BuildError(f"the release is complete, but not signed: repeat {shlex.join(command)}")


def _check_machine(architectures: Sequence[Architecture]) -> None:
    """Find all that is missing now, not after half an hour."""
    if problems := list(_find_missing_tools(architectures)):
        raise BuildError("\n  ".join(["the release needs more on this machine:", *problems]))
    for architecture in architectures:
        sandbox.check_available(architecture)


def _find_missing_tools(architectures: Sequence[Architecture]) -> Iterator[str]:
    packages = dict(_PACKAGE_BY_PROGRAM)
    libraries = Path(run("rustc", "--print=sysroot").strip(), "lib/rustlib")
    for architecture in architectures:
        triplet = architecture.triplet
        packages[f"{triplet}-strip"] = f"binutils-{triplet.replace('_', '-')}"
        if emulator := sandbox.emulator_name(architecture):
            packages[emulator] = "qemu-user-static"
        if not (libraries / rust_target(architecture)).exists():
            yield f"rustup target add {rust_target(architecture)}"
    if missing := [package for program, package in packages.items() if not shutil.which(program)]:
        yield f"apt-get install {' '.join(missing)}"
    yield from (f"install {name}" for name in ("go", "micromamba") if not shutil.which(name))
    yield from (command for name, command in advisories.TOOLS.items() if not shutil.which(name))


def _build_architecture(
    output: Path, architecture: Architecture, commit_time: str, *, has_sources: bool
) -> None:
    with portable_release(architecture, commit_time, is_final=True) as (release, wheel):
        print(f"dist: packing for {architecture.name}", file=sys.stderr)
        shutil.copy(wheel, output)
        write_notices(release, output)
        roots = (release.directory, image.ensure_base(architecture))
        groups = {name: group for root in roots for name, group in read_components(root).items()}
        write_sbom(release, groups, output)
        if has_sources:
            write_sources(release, output)
        writers = [partial(write, is_quick=False) for write in (write_archive, write_package)]
        run_concurrently(
            partial(write, release, output) for write in (*writers, write_rpm, image.write_image)
        )


def _write_manual(output: Path, commit_time: str) -> None:
    run(sys.executable, ROOT / "tools/manual.py", "--check")
    site, name = ROOT / "build/manual", f"decube-{VERSION}-manual"
    modified = time.gmtime(epoch_seconds(commit_time))[:6]
    with zipfile.ZipFile(output / f"{name}.zip", "w") as archive:
        for file in regular_files(site):
            entry = zipfile.ZipInfo(f"{name}/{file.relative_to(site)}", modified)
            entry.external_attr = 0o100644 << 16
            archive.writestr(entry, file.read_bytes(), zipfile.ZIP_DEFLATED)
