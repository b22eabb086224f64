"""Later releases, made from a built one in a second, and the upgrade of a machine to them."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Literal

from tests.support.installation.release import Release

from decube.kit.release import MANIFEST

if TYPE_CHECKING:
    from tests.support.installation.machines import Machine

Flaw = Literal[
    "", "server exits", "server hangs", "agent exits", "newer data", "newer data, server exits"
]
_FLAWS: Final = Path(__file__).with_name("flawed_entry_point.py")


def derive_release(release: Release, output: Path, number: int, flaw: Flaw = "") -> Release:
    """Return a release that is newer than those with a lower number, and may have a flaw.

    With `lab.media` as `output`, machines find it in `/media`.
    """
    manifest = json.loads((release.directory / MANIFEST).read_text())
    base, time = manifest["version"].partition(".post")[0], f"2100{number:010}"
    version = f"{base}.post{time}"
    manifest |= {"id": f"{base}-{time}-test", "version": version, "sizes": {}}
    directory = output / f"decube-{manifest['id']}"
    subprocess.run(["cp", "--archive", "--link", release.directory, directory], check=True)
    _replace(directory / MANIFEST, json.dumps(manifest))
    (about,) = directory.glob("python/lib/*/site-packages/decube-*.dist-info")
    _replace(about / "METADATA", f"Metadata-Version: 2.1\nName: decube\nVersion: {version}\n")
    about.rename(about.with_name(f"decube-{version}.dist-info"))
    if flaw:
        _replace(directory / "python/bin/decube", f"{_FLAWS.read_text()}\nrun({flaw!r})\n")
    return Release(directory)


def _replace(file: Path, text: str) -> None:
    """Write a new file, because the old one is a hard link into another release."""
    mode = file.stat().st_mode
    file.unlink()
    file.write_text(text)
    file.chmod(mode)


def upgrade(machine: Machine, release: Release | None = None, options: str = "") -> dict[str, Any]:
    """Upgrade to a release in `/media`, or follow an upgrade that runs, and return the result.

    Its `outcome` is `succeeded`, `unchanged`, `planned`, `cancelled`, `rolled back`, `failed`, or
    `rejected` by a check. `reason` says why, and `log` has the steps.
    """
    file = f"/media/{(release.archive or release.directory).name}" if release else ""
    return run_upgrade(machine, f"decube upgrade {file} {options}")


def run_upgrade(machine: Machine, command: str) -> dict[str, Any]:
    """Run a command that ends in `decube upgrade`, and return the result as `upgrade` does."""
    done = machine.attempt(f"{command} -o json", timeout_s=1200)
    result = json.loads(done.stdout or "{}") or {"outcome": "rejected", "reason": done.stderr}
    return {**result, "log": done.stderr, "exit_code": done.returncode}


def selected_release(machine: Machine) -> str:
    """Return the id of the release that a machine's units run."""
    return machine.path("/opt/decube/current").readlink().name


def pack_release(release: Release) -> str:
    """Write the archive of a release in a lab's media, and return its path on the machines."""
    directory = release.directory
    archive = directory.with_name(f"{directory.name}.tar.gz")
    options = ["--use-compress-program=gzip -1", "--directory", str(directory.parent)]
    done = subprocess.run(["tar", *options, "-cf", archive, directory.name], check=False)
    assert done.returncode <= 1  # tar takes another test's new hard link for a change.
    return f"/media/{archive.name}"
