"""What a change needs, and its steps. Pure.

Each check raises an error that says what is wrong and what to do, before anything is changed.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kit.errors import Conflict, Invalid, NotFound, Unavailable
from decube.parts.etcd_clusters.healing.plan import quorum
from decube.parts.etcd_clusters.overview import unhealthy_reason
from decube.parts.etcd_clusters.process.binary import Version

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.parts.etcd_clusters.members.keys import SharedSettings
    from decube.parts.etcd_clusters.overview import ClusterOverview, ProbedMember

SIZES: Final = (1, 3, 5)
# This version and older ones do not support downgrades.
_LAST_WITHOUT_DOWNGRADE: Final = Version(3, 5)


def settings_of(overview: ClusterOverview) -> SharedSettings:
    """Return the shared settings. Raises `Unavailable` without quorum."""
    if overview.settings is None:
        raise Unavailable(
            f"the cluster cannot be changed now: {unhealthy_reason(overview)}",
            hint="`decube cluster status` shows each machine",
        )
    return overview.settings


def require_not_paused(overview: ClusterOverview, effect: str) -> None:
    """Raise `Conflict` if automatic changes are paused. `effect` explains why that matters."""
    paused = settings_of(overview).paused
    if paused:
        raise Conflict(
            f"automatic changes are paused ({paused}): {effect}",
            hint="`decube cluster resume` ends the pause",
        )


def find_member(overview: ClusterOverview, name: str) -> ProbedMember:
    """Return a member by its name or id. Raises `NotFound`."""
    for probed in overview.members:
        if name in (probed.member.name, f"{probed.member.id:x}"):
            return probed
    names = ", ".join(sorted(probed.name for probed in overview.members))
    raise NotFound(f'no member is called "{name}": there are {names}')


def next_leader(overview: ClusterOverview, name: str) -> ProbedMember:
    """Return the named member if it can become leader, or else the most up-to-date voter."""
    settings_of(overview)
    leader = overview.leader
    if name:
        probed = find_member(overview, name)
        if leader is not None and probed.member.id == leader.member.id:
            raise Conflict(f"{name} leads already")
        if probed.member.is_learner:
            raise Conflict(f"{name} has no vote yet: it cannot lead")
        if probed.status is None:
            raise Conflict(f"{name} does not answer: it cannot lead")
        return probed
    candidates = [
        (probed.status.raft_applied_index, probed.name, probed)
        for probed in overview.voters
        if probed.status is not None and probed is not leader
    ]
    if not candidates:
        raise Conflict("no other member can lead", hint="`decube cluster members` shows them")
    return max(candidates)[-1]


def validate_removal(overview: ClusterOverview, target: ProbedMember) -> None:
    """Raise `Conflict` if removing a member would lose quorum or the only copy of the data."""
    remaining = [probed for probed in overview.voters if probed.member.id != target.member.id]
    if not remaining:
        raise Conflict(
            f"{target.name} is the only member: its data would be lost",
            hint="`decube cluster resize 3` adds members first",
        )
    responding = sum(probed.status is not None for probed in remaining)
    if responding < quorum(len(remaining)):
        raise Conflict(
            f"{target.name} cannot be removed: {responding} of the other {len(remaining)} members answer, "
            f"and {quorum(len(remaining))} must",
            hint="`decube cluster status` shows what the others wait for",
        )


def resizing_steps(overview: ClusterOverview, current: int, size: int) -> Sequence[str]:
    """Validate a resize and describe its steps. Raises `Invalid` and `Conflict`."""
    if size not in SIZES:
        raise Invalid(f"a cluster has 1, 3 or 5 members, not {size}", field="size")
    if size == current:
        return ()
    require_not_paused(overview, "no member would be added or removed")
    members = len(overview.members)
    if size < members:
        count = members - size
        removed = "1 member is" if count == 1 else f"{count} members are"
        return (
            f"the size changes from {current} to {size}",
            f"{removed} removed, each after a backup; the leader stays",
        )
    spares = sorted(
        machine.metadata.name
        for machine in overview.machines
        if machine.metadata is not None
        and machine.state == "alive"
        and not machine.metadata.has_data
    )
    missing = size - members
    steps = [f"the size changes from {current} to {size}"]
    if joining := spares[:missing]:
        steps.append(f"{', '.join(joining)} joins, and votes when it has caught up")
    if (lacking := missing - len(joining)) > 0:
        machines = "1 more empty machine joins" if lacking == 1 else f"{lacking} more machines join"
        steps.append(f"{machines} as soon as you start it with the same file")
    return steps


def upgrade_path(overview: ClusterOverview, version_string: str) -> Sequence[str]:
    """Return the versions to roll out to reach a target such as `3.7`, one per minor version.

    Raises `Invalid`, and `Conflict` if a member cannot make the change.
    """
    settings_of(overview)
    try:
        target = Version.parse(version_string)
    except ValueError as error:
        raise Invalid(str(error), field="version") from error
    if unresponsive := [probed.name for probed in overview.members if probed.status is None]:
        raise Conflict(
            f"all members must run before an upgrade, and {', '.join(unresponsive)} does not answer",
            hint="`decube cluster replace NAME` gives the place of a dead member to another",
        )
    running = [Version.parse(probed.status.version) for probed in overview.members if probed.status]
    first, last = min(running), max(running)
    if target.major != first.major:
        raise Conflict(f"etcd {first} cannot become {target}")
    if target.minor_line < last.minor_line <= _LAST_WITHOUT_DOWNGRADE:
        raise Conflict(
            f"etcd {last} cannot go back to {target.line}",
            hint="restore a backup in a new cluster of that version",
        )
    start = first.minor if target.minor >= first.minor else last.minor
    step = 1 if target.minor >= start else -1
    lines = [f"{target.major}.{minor}" for minor in range(start + step, target.minor, step)]
    for version in (*lines, version_string):
        _check_installed(overview, version)
    return [*lines, version_string]


def _check_installed(overview: ClusterOverview, version: str) -> None:
    """Raise `Conflict` unless every member's machine has a binary of this (minor) version."""
    for peer in overview.live_metadata:
        versions = [
            installed for installed in peer.installed if f"{installed}.".startswith(f"{version}.")
        ]
        if peer.has_data and not versions:
            raise Conflict(
                f"{peer.name} has no etcd {version}: it has {', '.join(peer.installed)}",
                hint="install it next to the present one, and name the place in etcd.binaries",
            )
