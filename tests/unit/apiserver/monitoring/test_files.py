"""The files of usage and of deleted pods are bounded, and survive a restart."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from decube.apiserver.monitoring.deleted_pods import DeletedPodArchive
from decube.apiserver.monitoring.rings import FILE_BYTES
from decube.apiserver.monitoring.usage_history import Series, SeriesLimits, UsageHistory, to_values
from decube.kit.clock import ManualClock
from decube.kube.usage.deleted_pods import ContainerRun, DeletedPod
from decube.kube.usage.history import ResourceUsage

if TYPE_CHECKING:
    from pathlib import Path

WEB = Series("shop", "Deployment/web")
DAY_S = 24 * 3600


class Server:
    def __init__(self, directory: Path, limits: SeriesLimits | None = None) -> None:
        self.directory, self.clock = directory, ManualClock()
        self.limits = limits or SeriesLimits()
        self.restart()

    def restart(self) -> None:
        self.history = UsageHistory(self.directory, self.clock, self.limits)

    def report(self, node: str, ago: int, series: Series = WEB, **usage: float) -> None:
        values = to_values(ResourceUsage(**usage), pods=1)
        self.history.record(node, int(self.clock.unix_s() // 60) - ago, values, {series: values})

    def read(self, range_s: int, series: Series = WEB) -> Any:  # noqa: ANN401 - JSON
        return self.history.read(series, range_s)["series"]


def files_in(directory: Path) -> list[Path]:
    return list(directory.iterdir())


def test_nodes_add_up_once_even_after_a_restart_and_gaps_stay(tmp_path: Path) -> None:
    server = Server(tmp_path)
    server.report("a", 1, cpu=1, cpu_limit=2, memory_limit=5)
    server.report("b", 1, cpu=0.5, cpu_limit=2)
    server.restart()
    server.report("a", 1, cpu=1)
    server.report("a", 3, cpu=4)
    series = server.read(4 * 60)
    assert series["cpu"] == [None, 4, None, 1.5]
    assert (series["cpu_limit"][-1], series["memory_limit"][-1]) == (4, None)
    day = server.read(DAY_S)
    assert (day["cpu"][-2:], day["cpu_peak"][-1]) == ([None, 2.75], 4)


async def test_a_large_cluster_writes_a_workload_rarely_and_counts_every_node(
    tmp_path: Path,
) -> None:
    server, file = Server(tmp_path), tmp_path / WEB.file_name
    for node in range(1200):
        server.report(str(node), 2, cpu=1)
        if node == 500:
            written = file.read_bytes()
    assert file.read_bytes() == written
    assert 1200 in server.read(600)["cpu"]
    server.report("0", 3, cpu=1)
    await server.clock.advance(31)
    server.report("1", 3, cpu=1)
    server.restart()
    assert [*filter(None, server.read(600)["cpu"])] == [2, 1200]


async def test_a_week_fits_in_a_fixed_size_and_older_samples_never_return(tmp_path: Path) -> None:
    server = Server(tmp_path)
    for day in range(20):
        await server.clock.advance(DAY_S)
        server.report("a", 1, cpu=day + 1)
    await server.clock.advance(DAY_S / 2)
    assert [*filter(None, server.read(7 * DAY_S)["cpu"])] == [14, 15, 16, 17, 18, 19, 20]
    assert not any(server.read(6 * 3600)["cpu"])
    assert max(file.stat().st_size for file in files_in(tmp_path)) <= FILE_BYTES
    await server.clock.advance(8 * DAY_S)
    server.report("a", 1, Series("shop", "Job/other"))
    assert not (tmp_path / WEB.file_name).exists()


def test_damage_and_wrong_clocks_are_gaps(tmp_path: Path) -> None:
    server = Server(tmp_path)
    server.report("a", 1, cpu=1)
    server.report("b", 391, cpu=7)
    server.report("c", -389, cpu=7)
    assert server.read(60)["cpu"] == [1]
    file = tmp_path / WEB.file_name
    file.write_bytes(file.read_bytes().replace(b"\x80\x3f", b"\x80\x4f"))
    assert server.read(60)["cpu"] == [None]


async def test_at_the_limit_only_idle_workloads_give_way(tmp_path: Path) -> None:
    server = Server(tmp_path, SeriesLimits(workloads=2, namespace=1))
    second, other = Series("shop", "Job/second"), Series("bank", "Job/other")
    for node, series in zip("abc", (other, WEB, second), strict=True):
        server.report(node, 1, series, cpu=1)
    assert "keeps no more" in server.history.read(second, 60)["note"]
    await server.clock.advance(3600)
    server.report("a", 1, second, cpu=1)
    assert [any(server.read(DAY_S, s)["cpu"]) for s in (other, WEB, second)] == [True, False, True]


async def test_the_largest_namespace_loses_healthy_pods_first_and_all_expire(
    tmp_path: Path,
) -> None:
    clock = ManualClock()
    archive = DeletedPodArchive(tmp_path, clock, bytes_max=3 * 32 * 1024)
    pods = [("quiet", "a", ""), ("busy", "crash", "x"), ("busy", "b", ""), ("busy", "c", "")]
    for scope, name, failure in pods:
        await clock.advance(1)
        runs = (ContainerRun("main", 0, 1),)
        pod = DeletedPod(scope, name, name, "one", "Job/x", 0, clock.unix_s(), failure, runs)
        archive.add(scope, pod, ((("time", name),),))
    (tmp_path / "torn").write_bytes(b'{"name')
    archive = DeletedPodArchive(tmp_path, clock)
    assert [pod.name for pod in archive.list_pods("busy")] == ["c", "crash"]
    assert archive.read_log("quiet", archive.list_pods("quiet")[0], 0) == (("time", "a"),)
    await clock.advance(DAY_S + 1)
    assert (archive.list_pods("busy"), files_in(tmp_path)) == ([], [])
