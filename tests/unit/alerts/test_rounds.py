"""From problems to messages: delays, root causes, silences and storms."""

from __future__ import annotations

from datetime import timedelta
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.sightings import problem

from decube.alerts.grouping import index_problems
from decube.alerts.messages import text_of
from decube.alerts.routing import BURST, queue_messages
from decube.alerts.storage import Rows, decode_ledger, encode_ledger
from decube.alerts.tracking import ALERTS_MAX, AlertTracker, Observation
from decube.alerts.types import Ledger, Sighting, Silence, SilenceRule, StoredReceiver
from decube.etcd_clusters.problems import find_cluster_problems
from decube.etcd_clusters.types import ClusterStatus, KnownCluster, MachineStatus
from decube.kit.clock import ManualClock
from decube.model.joining import THIRD_NEEDED

if TYPE_CHECKING:
    from decube.alerts.types import Message


NODE = problem("Node a", "NodeLost")
WEB = problem("Deployment shop/web", cause="Pod shop/web-1")


class Cluster:
    """A leader with a round each minute, a delay of three, and one receiver."""

    def __init__(self, **receiver: Any) -> None:  # noqa: ANN401 - its fields
        self.clock, self.ledger = ManualClock(), Ledger(id="ledger")
        ops = StoredReceiver(name="ops", type="mail", target="", uid="", encrypted="", **receiver)
        self.rows = Rows(receivers={"ops": ops})
        self.tracker = AlertTracker(180, self.clock)
        self.sent: list[Message] = []
        self.is_delivering = True

    def fail_over(self) -> None:
        ledger = decode_ledger(encode_ledger(self.ledger))
        assert ledger is not None
        self.ledger, self.tracker = ledger, AlertTracker(180, self.clock)

    async def check(self, minutes: int, *seen: Sighting, is_known: bool = True) -> list[str]:
        """Return the titles of the messages while some problems last."""
        before = len(self.sent)
        for _ in range(minutes):
            uncertain = () if is_known else tuple(self.ledger.alerts)
            self.tracker.update(self.ledger, Observation(index_problems(seen), uncertain))
            queue_messages(self.ledger, self.rows, self.clock.now())
            if self.is_delivering:
                self.sent += self.ledger.outboxes["ops"].messages
                self.ledger.outboxes["ops"].messages.clear()
            await self.clock.advance(60)
        titles = (text_of(message).title.split(" ", 1)[1] for message in self.sent[before:])
        return [": ".join(title.split(": ")[:2]) for title in titles]


async def test_short_and_flapping_problems_send_nothing() -> None:
    cluster = Cluster()
    for _ in range(3):
        assert await cluster.check(3, WEB) == await cluster.check(1) == []


async def test_an_alert_is_sent_once_also_with_gaps_and_across_a_failover() -> None:
    cluster = Cluster()
    assert await cluster.check(4, WEB) == ["Error: Deployment shop/web"]
    cluster.fail_over()
    assert await cluster.check(3) == await cluster.check(5, WEB) == []
    assert await cluster.check(10, is_known=False) == []
    assert await cluster.check(4) == ["Resolved: Deployment shop/web"]


async def test_two_leaders_with_the_same_ledger_use_the_same_ids_and_a_relapse_others() -> None:
    first, second = Cluster(), Cluster()
    await second.check(2)
    for cluster in (first, second):
        await cluster.check(4, WEB)
    assert first.sent[0].id == second.sent[0].id
    await first.check(4)
    await first.check(4, WEB)
    assert await first.check(6) == [], "it must stay away for longer"
    await first.check(1)
    assert len({message.id for message in first.sent}) == 4


async def test_a_lost_machine_stands_for_all_that_follows_from_it() -> None:
    cluster = Cluster()
    machine = (
        NODE,
        problem("Server a", "ServerLost"),
        problem("EtcdCluster abc", "MemberDown", cause="Server a"),
    )
    on_node = problem("Deployment shop/web", cause="Node a")
    assert await cluster.check(4, on_node, *machine) == ["Error: Server a"]
    assert cluster.sent[0].alerts[0].affected_count == 3
    stuck = problem("Pod shop/web-0", "Terminating", cause="Node a")
    assert await cluster.check(5, WEB, stuck, *machine) == []
    assert await cluster.check(8, WEB) == ["Resolved: Server a", "Error: Deployment shop/web"]


async def test_a_lost_server_stands_for_the_repair_that_waits_for_it() -> None:
    status = ClusterStatus(
        machine="b",
        cluster_id="1",
        size=3,
        healthy=True,
        tolerates=0,
        machines=(MachineStatus(name="a", role="follower", healthy=False, reason="off"),),
        waits_for="a does not respond, and counts as dead in 274 s",
    )
    of_etcd = map(Sighting, find_cluster_problems(KnownCluster(status=status)))
    lost = problem("Server a", "ServerLost")
    assert await Cluster().check(4, lost, *of_etcd) == ["Error: Server a"]


async def test_two_servers_ask_for_a_third_once() -> None:
    both = (problem(f"Server {name}", "Degraded", name, message=THIRD_NEEDED) for name in "ab")
    assert await Cluster().check(4, *both) == ["Error: Server a"]


async def test_a_broken_workload_does_not_hide_the_loss_of_its_node() -> None:
    cluster = Cluster()
    service = problem("Service shop/web", cause="Pod shop/web-1")
    assert await cluster.check(4, WEB, service) == ["Error: Deployment shop/web"]
    on_node = problem("Deployment shop/web", cause="Node a")
    assert await cluster.check(4, NODE, on_node) == ["Error: Node a"]


PRESSURE = problem("Node a", "DiskPressure", severity="warning")
NEARLY_FULL = problem("Server a", "DiskFull", "a", severity="warning")
FULL = problem("Server a", "DiskFull", "a")


@pytest.mark.parametrize("severity", ["warning", "error"])
async def test_a_filling_disk_is_one_message_with_all_its_effects(severity: str) -> None:
    """Its node's pressure, the evicted workloads, the warning and the error were one each."""
    cluster = Cluster(severity=severity)
    evicted = problem("Deployment shop/web", "Unschedulable", message="1 had untolerated taint")
    effects = (
        problem("Server a", "Unhealthy", "a"),
        problem("Snapshot x", "BackupFailed", "a", message="No space left on device"),
    )
    await cluster.check(5, PRESSURE)
    await cluster.check(5, NEARLY_FULL, PRESSURE, evicted)
    await cluster.check(5, FULL, PRESSURE, evicted, *effects)
    await cluster.clock.advance(2 * 24 * 3600)
    await cluster.check(5, NEARLY_FULL)
    await cluster.check(4)
    assert [(sent.firing, sent.resolved) for sent in cluster.sent] == [(1, 0), (0, 1)]


async def test_an_old_warning_about_a_disk_and_other_warnings_are_sent_again_as_errors() -> None:
    cluster, degraded = Cluster(), problem("Deployment shop/web", severity="warning")
    assert len(await cluster.check(4, NEARLY_FULL, degraded)) == 2
    assert await cluster.check(1, NEARLY_FULL, WEB) == ["Error: Deployment shop/web"]
    await cluster.clock.advance(24 * 3600)
    assert await cluster.check(1, FULL, WEB) == ["Error: Server a"]


async def test_a_damaged_backup_does_not_hide_a_failing_one() -> None:
    cluster, damaged = Cluster(), problem("Backup shop/shop", "BackupDamaged")
    assert len(await cluster.check(4, damaged)) == 1
    failed = problem("Backup shop/shop", "BackupFailed")
    stuck = problem("Backup shop/shop", "BackupPruneFailed", severity="warning")
    assert await cluster.check(4, damaged, failed, stuck) == ["Error: Backup shop/shop"]


async def test_a_lost_node_stands_for_the_backups_of_its_volumes() -> None:
    cluster, message = Cluster(), "the agent of node {} is not connected"
    own = problem("Backup shop/shop", "BackupFailed", message=message.format("a"))
    other = problem("Backup blog/blog", "BackupFailed", message=message.format("ab"))
    assert await cluster.check(4, NODE, own, other) == ["Error: Node a", "Error: Backup blog/blog"]


async def test_a_broken_location_is_one_message_for_snapshots_and_backups() -> None:
    failed = problem("Backup shop/shop", "BackupFailed", message="the last backup has failed: x")
    location = problem("Snapshot location", "LocationUnreadable")
    assert await Cluster().check(4, location, failed) == ["Error: Snapshot location"]


async def test_a_clock_that_was_ahead_does_not_stop_messages() -> None:
    """The rate limit held all messages back until the wrong time had come."""
    cluster = Cluster()
    await cluster.check(1)
    cluster.ledger.outboxes["ops"].spent_until_s = cluster.clock.unix_s() + 365 * 24 * 3600
    assert await cluster.check(7, NODE) == ["Error: Node a"]


async def test_a_silence_holds_an_alert_back_until_it_ends() -> None:
    cluster = Cluster()
    end = cluster.clock.now() + timedelta(minutes=6)
    cluster.rows.silences["s"] = Silence(id="s", match=SilenceRule(namespace="SH*"), ends_at=end)
    assert await cluster.check(6, WEB, NODE) == ["Error: Node a"]
    assert await cluster.check(1, WEB, NODE) == ["Error: Deployment shop/web"]


async def test_a_receiver_gets_only_its_severity_and_namespaces() -> None:
    warning = problem("Service shop/db", severity="warning")
    cluster = Cluster(severity="error", namespaces=("shop",))
    assert await cluster.check(4, WEB, NODE, warning) == ["Error: Deployment shop/web"]


async def test_a_receiver_that_was_down_learns_what_happened_in_order() -> None:
    cluster = Cluster()
    cluster.is_delivering = False
    await cluster.check(4, NODE)
    await cluster.check(4)
    cluster.is_delivering = True
    assert await cluster.check(1) == ["Error: Node a", "Resolved: Node a"]


async def test_a_storm_is_one_message_and_leaves_room_for_nodes_and_other_teams() -> None:
    cluster = Cluster()
    storm = [problem(f"Pod shop/{number}") for number in range(300)]
    assert await cluster.check(4, *storm) == [f"{ALERTS_MAX + 1} alerts firing"]
    assert "200 more wait" in text_of(cluster.sent[0]).body
    assert await cluster.check(4, *storm, NODE) == ["Error: Node a"]
    assert await cluster.check(4, *storm, NODE, problem("Pod bank/a")) == ["Error: Pod bank/a"]


async def test_a_stream_of_new_problems_is_limited_and_none_is_lost() -> None:
    cluster, pods = Cluster(), [problem(f"Pod shop/{number}") for number in range(30)]
    for count in range(40):
        await cluster.check(1, *pods[:count])
    assert len(cluster.sent) <= BURST + 40 / 5
    assert sum(message.firing for message in cluster.sent) == 30
