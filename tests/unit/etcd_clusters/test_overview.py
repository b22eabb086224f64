"""The status of a cluster, from the responses of its members."""

from __future__ import annotations

from decube.etcd_clusters.etcd_api.messages import Member, StatusResponse
from decube.etcd_clusters.overview import ProbedMember, _build_member_status


def test_an_alarm_that_several_members_raised_is_listed_once() -> None:
    """`decube cluster status` printed `NOSPACE NOSPACE`."""
    status = StatusResponse(errors=("memberID:1 alarm:NOSPACE ", "memberID:2 alarm:NOSPACE "))
    probed = ProbedMember(Member(name="a"), "", status)
    assert _build_member_status(probed, None, 0, "").alarms == ("NOSPACE",)
