"""Unpacks and checks a release, and hands the upgrade to its service.

Until the record is written, the machine has only gained an unused directory and release keys.
"""

from __future__ import annotations

import os
import shutil
from contextlib import contextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from decube.installation.layout import CONTAINERD_UNIT, UNITS, UPDATER_UNIT
from decube.installation.release_keys import read_release_keys, release_key_steps
from decube.installation.releases import current_release, install_release, verify_release
from decube.installation.services import is_server_waiting
from decube.installation.steps import exclusive_changes, run_steps
from decube.installation.units import is_written_by_decube
from decube.installation.upgrade import checks, cluster_lock, service
from decube.installation.upgrade.archive import unpack_release
from decube.installation.upgrade.health import responding_server
from decube.installation.upgrade.record import Release, Upgrade, read_upgrade, write_upgrade
from decube.installation.upgrade.verification import check_unsigned_directory, open_verified
from decube.installation.versions import is_too_old_to_mix
from decube.kit.errors import (
    Conflict,
    Denied,
    Exhausted,
    Invalid,
    NotFound,
    Unavailable,
    system_reason,
)
from decube.kit.files import PARTIAL, sync_directory
from decube.kit.presence import directory_exists, file_exists, path_exists
from decube.kit.release import MANIFEST, read_manifest

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from pathlib import Path

    from decube.installation.layout import Installation, Layout
    from decube.installation.release_keys import Keys

_STAGING: Final = f"unpacking{PARTIAL}"
_BY_HAND: Final = "`decube manual upgrade` has the steps for other installations"


@dataclass(frozen=True, kw_only=True)
class UpgradeOptions:
    """The options of `decube upgrade`. Without a `file`, it is a rollback."""

    file: Path | None
    timeout_s: float
    dry_run: bool = False
    force: bool = False
    allow_downgrade: bool = False
    restore_snapshot: bool = False
    release_keys: Keys = ()
    """Accepted besides those of the machine, to which they are added after the checks."""
    only_keys: Keys | None = None
    """For a file from the cluster: one of these must have signed it, whatever the machine has."""
    checks_quorum: bool = True
    """False only for a dry run that is long before the change."""


def require_installation(layout: Layout) -> Installation:
    """Return the installation, if it runs a release. Raises `NotFound` and `Invalid`."""
    installation = layout.read_installation()
    if installation is None:
        raise NotFound("`decube install` or `join` has not set up this machine", hint=_BY_HAND)
    if installation.command or current_release(layout) is None:
        program = layout.program(installation)
        raise Invalid(f"this installation runs {program}, and not a release", hint=_BY_HAND)
    return installation


def begin_upgrade(
    layout: Layout, options: UpgradeOptions, announce: Callable[[str], None]
) -> Upgrade:
    """Check an upgrade, and start it unless it is a dry run or changes nothing.

    Raises `DecubeError`.
    """
    installation = require_installation(layout)
    _reject_unfinished(read_upgrade(layout))
    try:
        with exclusive_changes(layout):
            _reject_unfinished(latest := read_upgrade(layout))
            with _unpacked_target(layout, options, latest, announce) as directory:
                upgrade = _plan_upgrade(layout, directory, options, latest)
                if upgrade.outcome is None:
                    _check_upgrade(layout, installation, upgrade, options, announce)
                if not options.dry_run:
                    steps = release_key_steps(layout.release_keys, options.release_keys)
                    run_steps(steps, announce, dry_run=False)
                if upgrade.outcome is None and not options.dry_run:
                    _place_release(layout, directory)
                    _start_upgrade(layout, installation, upgrade, force=options.force)
                return upgrade
    except OSError as error:
        reason = f"{error.filename}: {system_reason(error)}"
        raise Unavailable(f"cannot prepare the upgrade: {reason}", hint="") from error


def _reject_unfinished(latest: Upgrade | None) -> None:
    if latest is not None and latest.outcome is None:
        raise Conflict(
            f"the upgrade to {latest.target.id} has not finished",
            hint="`decube upgrade` without a file follows it to its end",
        )


@contextmanager
def _unpacked_target(
    layout: Layout, options: UpgradeOptions, latest: Upgrade | None, announce: Callable[[str], None]
) -> Iterator[Path]:
    """Yield the directory of the verified release in a file, or of the previous release."""
    if (file := options.file) is None:
        yield _previous_release(layout, latest)
        return
    keys = tuple(dict.fromkeys((*read_release_keys(layout.release_keys), *options.release_keys)))
    if options.only_keys is not None and not (keys := options.only_keys):
        raise Denied("this machine trusts no key")  # No keys would mean no verification.
    if directory_exists(file):
        directory = file.resolve()
        if keys:
            check_unsigned_directory(layout, directory)
            announce(f"{directory} needs no signature, because root has installed it")
        verify_release(directory)
        yield directory
        return
    if not file_exists(file):
        raise Invalid(f"there is no file {file}", field="file")
    staging = layout.releases / _STAGING
    shutil.rmtree(staging, ignore_errors=True)
    staging.mkdir(mode=0o700)
    try:
        with open_verified(file, keys, layout.releases, _spare_bytes(layout), announce) as content:
            announce(f"unpacking {file.name}")
            directory = unpack_release(file, content, staging, _spare_bytes(layout))
        yield directory
    finally:
        shutil.rmtree(staging, ignore_errors=True)


def _previous_release(layout: Layout, latest: Upgrade | None) -> Path:
    previous = layout.releases / latest.fallback.release_id if latest and latest.fallback else None
    if previous is None or not directory_exists(previous):
        hint = "`decube upgrade FILE --allow-downgrade` installs any older release"
        raise NotFound("there is no previous release on this machine", hint=hint)
    return previous


def _spare_bytes(layout: Layout) -> int:
    return shutil.disk_usage(layout.releases).free - checks.RESERVE_BYTES


def _plan_upgrade(
    layout: Layout, directory: Path, options: UpgradeOptions, latest: Upgrade | None
) -> Upgrade:
    origin, target = _installed_release(layout), checks.describe_release(directory)
    is_rollback = options.file is None
    return Upgrade(
        origin=origin,
        target=target,
        timeout_s=options.timeout_s,
        is_rollback=is_rollback,
        may_restore=options.restore_snapshot or not is_rollback,
        fallback=latest.fallback if latest else None,
        outcome="succeeded" if origin.id == target.id else None,
    )


def _installed_release(layout: Layout) -> Release:
    """Describe the current release without running it, because it may be the broken one."""
    directory = layout.current_release.resolve()
    files = (layout.units / unit for unit in (CONTAINERD_UNIT, *UNITS.values(), UPDATER_UNIT))
    return Release(
        id=directory.name,
        version=read_manifest(directory).version,
        units={file.name: file.read_text() for file in files if is_written_by_decube(file)},
    )


def _check_upgrade(
    layout: Layout,
    installation: Installation,
    upgrade: Upgrade,
    options: UpgradeOptions,
    announce: Callable[[str], None],
) -> None:
    if not (upgrade.is_rollback or options.allow_downgrade):
        checks.check_direction(upgrade.origin, upgrade.target)
    announce(f"{upgrade.target.id} runs on this machine, and accepts its configuration")
    problems = checks.find_troubled_services(layout, installation)
    upgrade.troubled = tuple(problems)
    server = responding_server(layout, installation)
    if is_server_waiting(layout):
        problems.pop("server", None)
    if options.force:
        announce("--force skips the checks of health, quorum, versions and space")
        return
    versions = (upgrade.origin.version, upgrade.target.version)
    if old_version := next(filter(is_too_old_to_mix, versions), ""):
        checks.check_stopped(installation, old_version)
        checks.check_space(layout, installation)
        announce("the services are stopped, so their health and versions are not checked")
        return
    if not upgrade.is_rollback:
        checks.check_services(problems)
        checks.check_space(layout, installation)
    if server is not None and options.checks_quorum:
        checks.check_quorum(server)
    if advice := checks.check_skew(layout, installation, upgrade.target):
        announce(f"warning: {advice}")
    announce("this machine and its cluster are ready")


def _place_release(layout: Layout, directory: Path) -> None:
    """Give a release its directory in the installation."""
    target = layout.releases / read_manifest(directory).id
    if path_exists(target / MANIFEST):
        return
    if directory.is_relative_to(layout.releases / _STAGING):
        directory.chmod(0o755)
        os.sync()
        directory.rename(target)
        sync_directory(layout.releases)
    elif sum(file.lstat().st_size for file in directory.rglob("*")) > _spare_bytes(layout):
        message = f"there is not enough space in {layout.releases} for the release"
        raise Exhausted(message, hint="free space on that disk")
    else:
        install_release(layout, directory)


def _start_upgrade(
    layout: Layout, installation: Installation, upgrade: Upgrade, *, force: bool
) -> None:
    server = responding_server(layout, installation)
    is_checked = not force and "server" not in upgrade.troubled
    if server is not None and is_checked and server.restarts_in_turn():
        cluster_lock.acquire(server, installation.name, 2 * upgrade.timeout_s)
        try:
            checks.check_quorum(server)  # Another server may have restarted since the checks.
        except Unavailable:
            cluster_lock.release(server, installation.name)
            raise
    # The service waits for the lock of this command, so no record is ever without its service.
    service.start(layout)
    write_upgrade(layout, upgrade)
