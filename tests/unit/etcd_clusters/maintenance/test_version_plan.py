"""Which version of etcd a member runs next."""

from __future__ import annotations

import pytest

from decube.etcd_clusters.cluster_state import ClusterState, MemberState
from decube.etcd_clusters.etcd_api.messages import (
    DowngradeInfo,
    MemberId,
    StatusResponse,
    VersionResponse,
)
from decube.etcd_clusters.etcd_api.shared_keys import SharedSettings
from decube.etcd_clusters.maintenance.version_plan import (
    KeepVersion,
    PrepareDowngrade,
    RestartWithVersion,
    plan_version,
)

INSTALLED = ("3.7.2", "3.7.1", "3.6.17", "3.6.5", "3.5.33", "3.5.1")


def cluster(
    expected: str,
    *running: str,
    agreed: str = "",
    storage: str = "",
    installed: tuple[str, ...] = INSTALLED,
    preparing: str = "",
) -> ClusterState:
    """Make members m1, m2, ... that run these versions. m1 is this machine's."""
    info = DowngradeInfo(enabled=bool(preparing), target_version=preparing)
    lowest = min(running, key=lambda version: [int(part) for part in version.split(".")])
    return ClusterState(
        own=MemberId(1),
        leader=MemberId(3),
        members=tuple(
            MemberState(
                id=MemberId(number),
                name=f"m{number}",
                status=StatusResponse(version=version, leader=MemberId(3), downgrade_info=info),
                installed=installed if number == 1 else INSTALLED,
            )
            for number, version in enumerate(running, 1)
        ),
        size=len(running),
        shared=SharedSettings(version=expected),
        versions=VersionResponse(etcdcluster=agreed or lowest, storage=storage),
    )


@pytest.mark.parametrize(
    ("state", "expected"),
    [
        (cluster("", "3.6.17"), ""),
        (cluster("3.6", "3.6.17"), ""),
        # The newest release of a line, or the exact one.
        (cluster("3.6", "3.6.5"), "3.6.17"),
        (cluster("3.6.5", "3.6.17"), "3.6.5"),
        (cluster("3.6.5", "3.6.5"), ""),
        (cluster("3.6.9", "3.6.17"), "m1 has no etcd 3.6.9"),
        (cluster("3.7", "3.6.17", "3.6.17", "3.6.17"), "3.7.2"),
        (cluster("3.7.1", "3.6.17", "3.6.17", "3.6.17"), "3.7.1"),
        # One line at a time, and all members complete it.
        (cluster("3.7", "3.5.33", "3.5.33", "3.5.33"), "3.6.17"),
        (cluster("3.7", "3.6.17", "3.5.33", "3.5.33"), ""),
        # Old releases are updated within their line first, those of other machines too.
        (cluster("3.7", "3.6.5", "3.6.17"), "3.6.17"),
        (cluster("3.7", "3.6.17", "3.6.5"), "m2 is updated to 3.6.17 first"),
        (cluster("3.6", "3.5.1", installed=("3.6.17", "3.5.1")), "needs etcd 3.5.32 or later"),
        (cluster("3.7", "3.6.17", installed=("3.6.17",)), "m1 has no etcd 3.7"),
        (cluster("4.0", "3.6.17"), "cannot become 4.0"),
        # Downgrades: etcd prepares its data first.
        (cluster("3.6", "3.7.2"), "prepare 3.6"),
        (cluster("3.6", "3.7.2", preparing="3.6.0"), "etcd prepares the downgrade to 3.6"),
        (cluster("3.6", "3.7.2", agreed="3.6.0", storage="3.7.0"), "etcd prepares its data"),
        (cluster("3.6", "3.7.2", agreed="3.6.0", storage="3.6.0"), "3.6.17"),
        (cluster("3.7", "3.7.2", agreed="3.6.0", preparing="3.6.0"), "prepare "),
        (cluster("3.4", "3.5.33"), "cannot go back to 3.4"),
        # An upgrade that was given up: the first members return.
        (cluster("3.6", "3.7.2", "3.6.17", storage="3.6.0"), "3.6.17"),
    ],
)
def test_next_step(state: ClusterState, expected: str) -> None:
    match plan_version(state):
        case RestartWithVersion(version):
            assert str(version) == expected
        case PrepareDowngrade(line):
            assert f"prepare {line}" == expected
        case KeepVersion(waits_for):
            assert expected in waits_for
            assert bool(expected) == bool(waits_for)
