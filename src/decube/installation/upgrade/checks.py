"""The conditions under which an upgrade starts. They change nothing, and raise `DecubeError`."""

from __future__ import annotations

import platform
import re
import shutil
import subprocess
from typing import TYPE_CHECKING, Final

import msgspec

from decube.installation import systemd
from decube.installation.components import list_components
from decube.installation.configuration import resolve_settings
from decube.installation.layout import UNITS
from decube.installation.services import render_units
from decube.installation.upgrade.health import find_problem, responding_server
from decube.installation.upgrade.record import Release
from decube.installation.upgrade.restore import store_size_bytes
from decube.installation.versions import SKEW_POLICY, is_older, is_too_old_to_mix, may_be_mixed
from decube.kit.errors import Conflict, DecubeError, Exhausted, Invalid, Unavailable
from decube.kit.files import PARTIAL
from decube.kit.release import read_manifest, user_environment
from decube.kit.version import product_version

if TYPE_CHECKING:
    from pathlib import Path

    from decube.installation.layout import Installation, Layout, Role
    from decube.installation.local_server import LocalServer

RESERVE_BYTES: Final = 512 << 20
"""The space that an upgrade leaves to the running services."""
_DESCRIBE_TIMEOUT_S: Final = 120
_FORCE: Final = "--force upgrades anyway"
_STOPPING: Final = "see `decube manual older-versions`"
_SKIPPING: Final = "see `decube manual upgrade#skip-versions`"


def describe_own_release(layout: Layout, installation: Installation) -> dict[str, object]:
    """Return what `describe_release` reads. Raises `Invalid` for a rejected configuration."""
    if "server" in installation.roles:
        resolve_settings(layout, installation, {})
    return {"units": render_units(layout, installation)}


def describe_release(directory: Path) -> Release:
    """Ask a release for its units, which shows that it runs here and accepts the settings."""
    manifest = read_manifest(directory)
    if not re.fullmatch(r"\w[\w.+~-]{0,100}", manifest.id) or manifest.id.endswith(PARTIAL):
        raise Invalid(f'the release has the invalid id "{manifest.id}"', field="file")
    if manifest.architecture != platform.machine():
        raise Invalid(
            f"the release is for {manifest.architecture}, but this machine is {platform.machine()}",
            field="file",
        )
    try:
        done = subprocess.run(  # noqa: S603 - the operator has chosen the release
            [directory / "bin/decube", "upgrade", "--describe"],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            env=user_environment(),
            timeout=_DESCRIBE_TIMEOUT_S,
            check=True,
        )
        fields = {
            **msgspec.json.decode(done.stdout),
            "id": manifest.id,
            "version": manifest.version,
        }
        return msgspec.convert(fields, Release)
    except subprocess.CalledProcessError as error:
        lines = error.stderr.decode(errors="replace").removeprefix("decube: ").splitlines()[-10:]
        raise Invalid(
            f"the release {manifest.id} cannot run here:"
            + "".join(f"\n    {line}" for line in lines),
            hint="nothing was changed; for settings that need an edit, see `decube manual upgrade`",
        ) from error
    except (OSError, subprocess.TimeoutExpired, msgspec.DecodeError, TypeError) as error:
        raise Invalid(f"the release {manifest.id} cannot run here: {error}") from error


def check_direction(origin: Release, target: Release) -> None:
    """Reject an older release."""
    if is_older(target.version, origin.version):
        raise Invalid(
            f"{target.version} is older than the installed {origin.version}",
            hint="--allow-downgrade installs it; --rollback returns to the previous release",
        )


def check_stopped(installation: Installation, old_version: str) -> None:
    """Reject running services, for a change from or to a version that must not be mixed."""
    units = [UNITS[role] for role in installation.roles]
    if running := [unit for unit in units if systemd.status(unit).pid]:
        raise Conflict(
            f"{old_version} cannot run beside {product_version()}, which {SKEW_POLICY}",
            hint=f"stop the services on all machines first, here with `sudo systemctl stop "
            f"{' '.join(running)}`; {_STOPPING}",
        )


def check_space(layout: Layout, installation: Installation) -> None:
    """Reject a disk without room for a snapshot, a copy of the log, and a restore."""
    if "server" not in installation.roles:
        return
    needed = RESERVE_BYTES + 2 * store_size_bytes(layout)
    if (free := shutil.disk_usage(layout.server_data).free) < needed:
        raise Exhausted(
            f"{layout.server_data} has {free >> 20} MiB free, but needs {needed >> 20}",
            hint=f"free space on that disk; {_FORCE}",
        )


def find_troubled_services(layout: Layout, installation: Installation) -> dict[Role, str]:
    """Return the problem of each service that does not work now."""
    problems = {role: find_problem(layout, installation, role) for role in installation.roles}
    return {role: problem for role, problem in problems.items() if problem}


def check_services(problems: dict[Role, str]) -> None:
    """Reject a machine that is broken already, where a broken release would go unnoticed."""
    for role, problem in problems.items():
        raise Unavailable(
            f"{UNITS[role]} does not work: {problem}",
            hint=f"`decube doctor` shows what to fix first; {_FORCE}",
        )


def check_quorum(server: LocalServer) -> None:
    """Reject a cluster that would stop while this server restarts."""
    cluster = server.cluster()
    if cluster is None or cluster.size == 1 or (cluster.healthy and cluster.tolerates):
        return
    down = [machine for machine in cluster.machines if not machine.healthy]
    if any(machine.name == cluster.machine for machine in down):
        return  # The cluster has lost this server already.
    reasons = "; ".join(f"{machine.name}: {machine.reason}" for machine in down)
    raise Unavailable(
        "the cluster cannot lose this server now: "
        f"{cluster.reason or reasons or cluster.waits_for or 'it is not complete'}",
        hint=f"bring back the other servers first; {_FORCE}, and writes stop meanwhile",
    )


def check_skew(layout: Layout, installation: Installation, target: Release) -> str:
    """Reject a version that may not be mixed with those of the cluster, and return any advice."""
    own = product_version()
    if not may_be_mixed(target.version, own):
        raise Conflict(
            f"the release is {target.version}, but this command is {own}, which {SKEW_POLICY}",
            hint=f"run that release's own `decube upgrade`; {_SKIPPING}",
        )
    newer = target.version if is_older(own, target.version) else own
    server = responding_server(layout, installation)
    kubeconfig = layout.agent_kubeconfig if "node" in installation.roles else None
    try:
        components = list_components(server, kubeconfig, installation.rest_urls)
    except DecubeError as error:
        return f"cannot compare the versions of the other machines: {error.message}"
    for kind, name, version in components:
        if is_too_old_to_mix(version):
            raise Conflict(
                f"the {kind} {name} runs {version}, but {newer} {SKEW_POLICY}",
                hint=f"stop the services on that machine, and upgrade it first; {_STOPPING}",
            )
        if not may_be_mixed(version, newer):
            raise Conflict(
                f"the {kind} {name} runs {version}, but {newer} {SKEW_POLICY}",
                hint=f"upgrade this machine to {version} instead; {_SKIPPING}",
            )
    servers = (entry for entry in components if entry.kind == "server")
    if "server" not in installation.roles and any(
        is_older(entry.version, target.version) for entry in servers
    ):
        return "a server is older than this release, whose new features need the servers upgraded"
    return ""
