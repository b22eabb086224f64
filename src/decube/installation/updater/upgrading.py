"""Downloads a release, and passes it to the upgrade of one machine, with all of its checks.

An order cannot force anything, add a key, or allow a downgrade.
"""

from __future__ import annotations

import asyncio
import hashlib
import platform
import shutil
from typing import TYPE_CHECKING, Final

from decube.installation.minisign import parse_signature
from decube.installation.release_keys import describe_keys, read_release_keys
from decube.installation.updater import health
from decube.installation.updater.state import CLOCK, POLL_S
from decube.installation.upgrade import service
from decube.installation.upgrade.checks import RESERVE_BYTES
from decube.installation.upgrade.preparation import (
    UpgradeOptions,
    begin_upgrade,
    require_installation,
)
from decube.installation.upgrade.verification import CHECKSUMS, SIGNATURE
from decube.kit.errors import Damaged, DecubeError, Denied, Exhausted, Invalid, Unavailable
from decube.kit.files import PARTIAL, file_signature
from decube.kit.presence import path_exists

if TYPE_CHECKING:
    from pathlib import Path

    from decube.installation.layout import Layout
    from decube.installation.release_keys import Keys
    from decube.installation.updater.state import Context
    from decube.machine_updates.types import Order, ReleaseFile, Result

_DOWNLOAD_ATTEMPTS: Final = 10


async def prepare(context: Context, order: Order) -> Result:
    """Get the release, and run all checks without a change. Raises `DecubeError`, `OSError`."""
    if order.work.action == "upgrade":
        await health.wait_until_healthy(context, health.PREPARATION_S_MAX)
    else:
        context.is_server_broken = await asyncio.to_thread(health.is_server_broken, context)
    if (options := await _options(context, order, dry_run=True)) is None:
        return "unchanged"
    planned = await asyncio.to_thread(begin_upgrade, context.layout, options, context.log)
    context.say(f"can change from {planned.origin.id} to {planned.target.id}")
    return "succeeded"


async def apply(context: Context, order: Order) -> Result:
    """Change to the release, or back to the previous one. Raises `DecubeError` and `OSError`."""
    if (options := await _options(context, order, dry_run=False)) is None:
        return "unchanged"
    is_rollback = order.work.action == "rollback"
    await health.wait_until_dispensable(context, order.work.timeout_s, may_be_broken=is_rollback)
    await context.confirm(order)
    context.state.checkpoint = _record_identity(context.layout)
    context.save()
    begun = await asyncio.to_thread(begin_upgrade, context.layout, options, context.say)
    return "unchanged" if begun.outcome else await finish(context, order)


async def finish(context: Context, order: Order) -> Result:
    """Follow the upgrade to its end, also after a crash. Raises `DecubeError`."""
    state = context.state
    if state.checkpoint == _record_identity(context.layout):
        raise Unavailable("was interrupted before it changed anything")
    upgrade = await asyncio.to_thread(service.follow, context.layout, context.say)
    origin, target = upgrade.origin.id, upgrade.target.id
    if _current_id(context.layout) == target:
        state.record_change(order.work.action, origin, target)
    if upgrade.outcome == "succeeded":
        context.say(f"runs {target}")
        return "succeeded"
    summary = "needs your attention" if upgrade.outcome == "failed" else f"runs {origin} as before"
    raise Unavailable(f"{summary}, because the change to {target} failed: {upgrade.reason}")


def remove_downloads(layout: Layout) -> None:
    """Delete the downloaded release."""
    shutil.rmtree(layout.updater_data / "download", ignore_errors=True)


def _record_identity(layout: Layout) -> str:
    return str(file_signature(layout.upgrade_record))


def _current_id(layout: Layout) -> str:
    return layout.current_release.resolve().name


async def _options(context: Context, order: Order, *, dry_run: bool) -> UpgradeOptions | None:
    """Return the options of the local upgrade, None if this machine has nothing to do."""
    layout, timeout_s = context.layout, order.work.timeout_s
    require_installation(layout)
    current = _current_id(layout)
    if order.work.action == "rollback":
        if current in order.latest_release_ids and current in context.state.installed:
            # The quorum can be back in its turn, because a broken server returns first.
            return UpgradeOptions(
                file=None, timeout_s=timeout_s, dry_run=dry_run, checks_quorum=not dry_run
            )
        context.say(f"runs {current}, which the latest upgrade of all machines has not installed")
        return None
    file = _select_file(order)
    if file.release_id == current:
        context.say(f"runs {current} already")
        return None
    keys = read_release_keys(layout.trusted_keys)
    check_trust(file, keys)
    path = await _download(context, order, file)
    return UpgradeOptions(file=path, timeout_s=timeout_s, dry_run=dry_run, only_keys=keys)


def _select_file(order: Order) -> ReleaseFile:
    for file in order.work.files:
        if file.architecture == platform.machine():
            return file
    raise Invalid(f"needs the release for {platform.machine()}: give that file too")


def check_trust(file: ReleaseFile, keys: Keys) -> None:
    """Reject a release before its download. The upgrade verifies it again, as it reads it."""
    try:
        signature = parse_signature(file.signature)
    except ValueError as error:
        raise Damaged(f"{SIGNATURE} {error}") from error
    if all(key.id != signature.key_id for key in keys):
        raise Denied(
            f"does not trust the key {signature.key_id} "
            f"(its keys: {describe_keys(keys) or 'none'}): "
            "`sudo decube upgrade --trust-key KEY` on it adds one"
        )
    is_signed = any(signature.is_valid(file.checksums, key) for key in keys)
    if not is_signed or file.sha256.encode() not in file.checksums.lower():
        raise Damaged(f"{SIGNATURE} is not a valid signature of this release")


async def _download(context: Context, order: Order, file: ReleaseFile) -> Path:
    directory = context.layout.updater_data / "download"
    path = directory / f"release-{file.sha256[:12]}"
    if not path_exists(path):
        remove_downloads(context.layout)
        directory.mkdir(mode=0o700, parents=True)
        if shutil.disk_usage(directory).free < file.size_bytes + RESERVE_BYTES:
            raise Exhausted(f"has no room for the release in {directory}")
        context.say(f"downloading {file.release_id}")
        partial, digest = path.with_suffix(PARTIAL), hashlib.sha256()
        with partial.open("wb") as output:
            for index in range(file.chunks):
                context.require_assigned(order)
                chunk = (await _read_chunk(context, file, index))[: file.chunk_bytes(index)]
                digest.update(chunk)
                output.write(chunk)
        if digest.hexdigest() != file.sha256:
            raise Damaged("has received a damaged release: give the command its file again")
        partial.rename(path)
    (directory / CHECKSUMS).write_bytes(file.checksums)
    (directory / SIGNATURE).write_bytes(file.signature)
    context.say(f"checking {file.release_id}")
    return path


async def _read_chunk(context: Context, file: ReleaseFile, index: int) -> bytes:
    for _ in range(_DOWNLOAD_ATTEMPTS):
        try:
            return await context.cluster.read_chunk(file, index)
        except DecubeError:
            await CLOCK.sleep(POLL_S)
    return await context.cluster.read_chunk(file, index)
