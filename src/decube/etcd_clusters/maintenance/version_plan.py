"""Decides which etcd version the local member runs next. Pure.

The desired version is exact, or a minor version ("line") such as 3.7, of which the newest installed
release is used. etcd allows members of two adjacent lines, so a cluster moves one line at a time,
and all members complete a line before the next begins:

    cluster 3.5, desired 3.7:   all to 3.6, then all to 3.7
    cluster 3.7, desired 3.6:   enable the downgrade to 3.6, then all to 3.6
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec

from decube.etcd_clusters.process.binary import Version

if TYPE_CHECKING:
    from decube.etcd_clusters.cluster_state import ClusterState, MemberState
    from decube.etcd_clusters.etcd_api.messages import DowngradeInfo

# The oldest patch release of a line from which an upgrade to the next line is safe.
_MINIMUM_BEFORE_UPGRADE: Final = {"3.5": Version(3, 5, 32), "3.6": Version(3, 6, 11)}
# Older lines do not support downgrades.
_FIRST_DOWNGRADE: Final = Version(3, 6)


class RestartWithVersion(msgspec.Struct, frozen=True):
    """The decision to restart etcd with a version, and whether the minor version changes."""

    version: Version
    crosses_lines: bool


class PrepareDowngrade(msgspec.Struct, frozen=True):
    """The decision to enable etcd's downgrade to a minor version, or with "" to cancel it."""

    line: str


class KeepVersion(msgspec.Struct, frozen=True):
    """The decision to keep the running etcd version, with the reason if a change must wait."""

    waits_for: str = ""


VersionStep = RestartWithVersion | PrepareDowngrade | KeepVersion


def plan_version(state: ClusterState) -> VersionStep:
    """Return the local member's next step towards the desired version. Raises `ValueError`."""
    status = state.own_member.status
    if not state.shared.version or status is None:
        return KeepVersion()
    target = Version.parse(state.shared.version)
    running = Version.parse(status.version)
    cluster = _cluster_version(state)
    if target.major != cluster.major:
        return KeepVersion(f"etcd {cluster.line} cannot become {target.line}")
    downgrade = status.downgrade_info
    if downgrade.enabled and target.minor > Version.parse(downgrade.target_version).minor:
        return PrepareDowngrade("")
    if target.minor < cluster.minor:
        return _plan_downgrade(cluster, downgrade)
    if target.minor > cluster.minor:
        return _plan_upgrade(state, Version(cluster.major, cluster.minor + 1), running)
    return _plan_patch_change(state, target, running)


def _cluster_version(state: ClusterState) -> Version:
    """Return etcd's cluster version, the minor version that all members support."""
    return Version.parse(state.versions.etcdcluster).minor_line


def _plan_downgrade(cluster: Version, downgrade: DowngradeInfo) -> VersionStep:
    """Enable a downgrade by one minor version. etcd then lowers the cluster version."""
    below = Version(cluster.major, cluster.minor - 1)
    if cluster < _FIRST_DOWNGRADE:
        return KeepVersion(
            f"etcd {cluster.line} cannot go back to {below.line}: restore a backup there"
        )
    if downgrade.enabled:
        return KeepVersion(f"etcd prepares the downgrade to {below.line}")
    return PrepareDowngrade(below.line)


def _plan_upgrade(state: ClusterState, line: Version, running: Version) -> VersionStep:
    """Upgrade to the next minor version, if every member's machine has a binary for it."""
    if running.minor_line == line:
        return KeepVersion()
    for member in state.members:
        if not _installed_patches(member, line, state.shared.version):
            return KeepVersion(
                f"{member.name} has no etcd {_version_to_display(line, state.shared.version)}"
            )
    for member in state.members:
        current = Version.parse(member.status.version) if member.status else running
        required = _MINIMUM_BEFORE_UPGRADE.get(current.line)
        if required is not None and current < required and current.minor < line.minor:
            return _plan_patch_first(state, member, required)
    return RestartWithVersion(
        _installed_patches(state.own_member, line, state.shared.version)[0], crosses_lines=True
    )


def _plan_patch_first(state: ClusterState, member: MemberState, required: Version) -> VersionStep:
    """Update a member to the patch release that is required before the minor upgrade."""
    newer = [
        version
        for version in _installed_patches(member, required.minor_line, "")
        if version >= required
    ]
    if not newer:
        return KeepVersion(f"{member.name} needs etcd {required} or later before the upgrade")
    if member.id != state.own:
        return KeepVersion(f"{member.name} is updated to {newer[0]} first")
    return RestartWithVersion(newer[0], crosses_lines=False)


def _plan_patch_change(state: ClusterState, target: Version, running: Version) -> VersionStep:
    """Move to the desired release within the cluster's current minor version."""
    candidates = _installed_patches(state.own_member, target.minor_line, state.shared.version)
    if running.line == target.line:
        if not _has_patch_number(state.shared.version):
            is_older = bool(candidates) and running < candidates[0]
            return (
                RestartWithVersion(candidates[0], crosses_lines=False)
                if is_older
                else KeepVersion()
            )
        if running == target:
            return KeepVersion()
    if not candidates:
        return KeepVersion(f"{state.own_member.name} has no etcd {state.shared.version}")
    storage = state.versions.storage
    if running.minor > target.minor and storage and Version.parse(storage).minor > target.minor:
        return KeepVersion(f"etcd prepares its data for {target.line}")
    return RestartWithVersion(candidates[0], crosses_lines=running.line != target.line)


def _installed_patches(member: MemberState, line: Version, desired: str) -> list[Version]:
    """Return a member's installed etcd releases of a minor version, or only the desired one."""
    installed = sorted(map(Version.parse, member.installed), reverse=True)
    exact = Version.parse(desired) if _has_patch_number(desired) else None
    return [
        version
        for version in installed
        if version.minor_line == line
        and (exact is None or exact.minor_line != line or version == exact)
    ]


def _has_patch_number(desired: str) -> bool:
    return desired.count(".") > 1


def _version_to_display(line: Version, desired: str) -> str:
    is_last = desired and Version.parse(desired).minor_line == line
    return desired if is_last else line.line
