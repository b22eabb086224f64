"""Checks of the cluster: this server, its store and quorum, nodes, executors and versions."""

from __future__ import annotations

from collections import defaultdict
from datetime import timedelta
from typing import TYPE_CHECKING, Final, NoReturn

from decube.api.replication.problems import find_replication_problems
from decube.apiserver.diagnosis.cluster import diagnose_node
from decube.apiserver.diagnosis.findings import ReadForbidden
from decube.apiserver.diagnosis.view import STARTUP_S, UserScopedLister
from decube.daemon.problems.server import find_quota_problems
from decube.doctor.checks.problems import check_external_etcd
from decube.doctor.checks.secret import KEYRING_PROBLEM
from decube.doctor.findings import Check, Result, join_names, ok_unless, result_of
from decube.doctor.metrics import read_gauges
from decube.etcd_clusters.problems import find_cluster_problems
from decube.etcd_clusters.types import KnownCluster
from decube.installation.components import list_components, list_nodes
from decube.installation.services import is_server_waiting
from decube.installation.versions import SKEW_POLICY, may_be_mixed, parse_version
from decube.jobs.protocol import EARLIER_ISOLATION_LABEL
from decube.kit.clock import SystemClock
from decube.kit.errors import DecubeError, Unavailable
from decube.kit.net.addresses import is_public_ip
from decube.kit.text import count_of
from decube.kit.version import product_version
from decube.kube.metadata import annotations_of, name_of
from decube.kube.nodes import is_simulated, node_ips_of
from decube.kube.pod_tunnel import TUNNEL_MODE_ANNOTATION, WIREGUARD_PORT
from decube.model.joining import THIRD_NEEDED
from decube.model.problems import ALARM_STEP, lost_machine_step

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.doctor.target import Target
    from decube.etcd_clusters.types import ClusterStatus
    from decube.kube.api import Node
    from decube.kube.kinds import ResourceKind


def check_server(target: Target) -> Iterator[Result]:
    """Check that the server of this machine responds and is healthy."""
    if not (target.server or target.installation or target.is_restricted):
        yield Result("skipped", "no server was found on this machine: see --config and --data-dir")
    if target.server is None or target.is_restricted:
        return
    if target.health is None:
        yield _explain_missing_server(target)
    elif "NOSPACE" in target.health:
        yield Result("error", "the store is full and rejects writes (alarm NOSPACE)", ALARM_STEP)
    elif KEYRING_PROBLEM in target.health:
        yield Result("error", target.health, "see the finding of secret/store")
    elif _is_waiting(target) or target.health == THIRD_NEEDED:
        remedy = "`decube nodes token create --as server` prints the command for one more server"
        yield Result("warning", target.health, remedy)
    elif target.health:
        remedy = "fix what it names; the server's log has the details"
        yield Result("error", f"the server is unhealthy: {target.health}", remedy)
    else:
        yield Result("ok", "the server is healthy")


def _is_waiting(target: Target) -> bool:
    """Return whether this is a second or fourth server, which has no store yet by design."""
    has_server = target.installation is not None and target.health is not None
    return has_server and target.api is None and is_server_waiting(target.layout)


def _explain_missing_server(target: Target) -> Result:
    if _reachable_cluster(target) is not None:
        return Result("error", "the server waits for its cluster", "see cluster/store")
    remedy = "start it with `decube up`, which says why if it cannot"
    if target.installation is not None:
        remedy = "see machine/services; `journalctl -u decube` has its log"
    return Result("error", "the server does not respond", remedy)


def _reachable_cluster(target: Target) -> ClusterStatus | None:
    try:
        return target.server.cluster() if target.server else None
    except Unavailable:
        if target.health is None:  # A server that was killed has left its socket.
            return None
        raise


def check_store(target: Target) -> Iterator[Result]:
    """Check the quorum or the replication of the store, and its size."""
    if not _is_waiting(target) and (cluster := _reachable_cluster(target)) is not None:
        spare = f"{cluster.tolerates} may fail" if cluster.tolerates else "none may fail"
        fine = f"the quorum is there: of {count_of(cluster.size, 'member')}, {spare}"
        problems = find_cluster_problems(KnownCluster(status=cluster))
        yield from ok_unless(map(result_of, problems), fine)
    if target.api is None:
        return
    if target.settings is not None and target.settings.store.backend in ("etcd", "postgres"):
        yield from check_external_etcd(target.api.client())
    if (replication := target.api.replication()).role != "none":
        problems = find_replication_problems(replication, target.api.info()["node_id"])
        fine = f"this {replication.role} is in sync with its peers"
        yield from ok_unless(map(result_of, problems), fine)
    gauges = read_gauges(target.api)
    if quota := gauges.get("decube_store_quota_bytes"):
        size = gauges.get("decube_store_db_size_bytes", 0)
        fine = f"the store uses {size / quota:.0%} of its quota"
        yield from ok_unless(map(result_of, find_quota_problems(size, quota)), fine)


def report_public_tunnel(nodes: list[Node]) -> Iterator[Result]:
    """Report pod traffic that crosses the internet without encryption."""
    real = [node for node in nodes if not is_simulated(node)]
    exposed = [
        name_of(node)
        for node in real
        if annotations_of(node).get(TUNNEL_MODE_ANNOTATION) != "wireguard"
        if any(map(is_public_ip, node_ips_of(node)[:1]))
    ]
    if exposed and len(real) > 1:
        yield Result(
            "warning",
            f"{join_names(exposed)}: pod traffic uses a public address, and is not encrypted",
            f"open the UDP port {WIREGUARD_PORT} between the nodes, and set "
            "orchestrator.pod_tunnel to wireguard; set it to auto if you trust the network",
        )


def check_nodes(target: Target) -> Iterator[Result]:
    """Check that the nodes are ready, and report their conditions."""
    if (kubeconfig := target.kubeconfig) is None:
        return
    try:
        nodes = list_nodes(kubeconfig)
    except DecubeError as error:
        remedy = "see the findings about servers, certificates and the clock"
        yield Result("error", f"cannot list the nodes: {error.message}", remedy)
        return
    if not nodes:
        remedy = "run `decube agent` here, or `decube nodes token create` for another machine"
        yield Result("warning", "there is no node, so pods stay pending", remedy)
        return
    if target.settings is not None and not target.settings.orchestrator.pod_tunnel:
        yield from report_public_tunnel(nodes)
    # Many nodes often have the same problem.
    affected: dict[Result, list[str]] = defaultdict(list)
    for node in nodes:
        for problem in _find_node_problems(node):
            affected[problem].append(name_of(node))
    problems = (
        problem._replace(
            message=f"{join_names(names)}: {problem.message}",
            remedy=problem.remedy.replace("NODE", names[0]),
        )
        for problem, names in affected.items()
    )
    yield from ok_unless(problems, f"{count_of(len(nodes), 'node')}, all ready")


def _find_node_problems(node: Node) -> Iterator[Result]:
    """Apply the server's rule here, since a machine that is only a node cannot ask for it."""
    # A check after an installation must not pass only because the node is new.
    after_startup = SystemClock().now() + timedelta(seconds=STARTUP_S)
    view = UserScopedLister(_no_cache, may_read=lambda *_: False, now=after_startup)
    finding = diagnose_node(view, node)
    if finding and finding.severity == "error":
        remedy = f"{finding.next_step}; {lost_machine_step('NODE')}"
        yield Result("error", finding.message, remedy)
        return
    if finding:
        yield result_of(finding.to_problem())
    if node.get("spec", {}).get("unschedulable"):
        yield Result("warning", "drained, and gets no new pods", "decube drain --undo NODE")


def _no_cache(kind: ResourceKind) -> NoReturn:
    raise ReadForbidden(f"doctor does not read {kind.group_resource}")


def check_executors(target: Target) -> Iterator[Result]:
    """Check that jobs have an executor, and that the one of this machine is connected."""
    if target.api is None or "jobs" not in target.api.info()["apis"]:
        return
    labels = {executor["name"]: executor["labels"] for executor in target.api.executors()}
    names = list(labels)
    if earlier := [name for name in names if EARLIER_ISOLATION_LABEL in labels[name]]:
        yield Result(
            "warning",
            f"global jobs share /tmp and a home on {join_names(earlier)}, as before the upgrade",
            "decide as in `decube manual executor-reference#after-an-upgrade`",
        )
    own = target.installation
    if own is not None and "executor" in own.roles and own.name not in names:
        remedy = "`journalctl -u decube-executor` shows why"
        yield Result("error", f"the executor of this machine, {own.name}, is not connected", remedy)
    elif names:
        yield Result("ok", f"connected: {join_names(names)}")
    elif target.api.client().call("GET", "/api/v1/jobs", query={"limit": "1"})["jobs"]:
        remedy = "run `decube executor start` here or on another machine"
        yield Result("warning", "no executor is connected, so runs stay pending", remedy)
    else:
        yield Result("ok", "there are no jobs, and no executors")


def check_versions(target: Target) -> Iterator[Result]:
    """Compare the versions of all servers, agents and executors that this machine can see."""
    try:
        components = list_components(target.api, target.kubeconfig, target.server_urls)
    except DecubeError as error:
        yield Result("skipped", error.message)
        return
    names: dict[str, list[str]] = defaultdict(list)
    for component in components:
        names[component.version].append(f"{component.kind} {component.name}")
    if components and target.installation is not None:
        names[product_version()] = names[product_version()] or ["this machine"]
    versions = sorted(names, key=lambda version: parse_version(version) or ())
    if len(versions) == 1:
        yield Result("ok", f"{versions[0]} {'on the servers' if target.login else 'everywhere'}")
    elif versions:
        found = "; ".join(f"{join_names(names[key])}: {key or 'older'}" for key in versions)
        remedy = "run `decube upgrade FILE` on the machines with the older version, servers first"
        # A client on a laptop is no part of the cluster, so its version does not count.
        own = versions[-1] if target.installation is None else product_version()
        if all(may_be_mixed(version, own) for version in versions):
            yield Result("warning", f"the versions differ: {found}", remedy)
        else:
            remedy = "upgrade the older machines; see `decube manual upgrade`"
            yield Result("error", f"{own} {SKEW_POLICY}, but there are {found}", remedy)


CHECKS: Final = (
    Check("cluster/server", check_server),
    Check("cluster/store", check_store),
    Check("cluster/nodes", check_nodes),
    Check("cluster/executors", check_executors),
    Check("cluster/versions", check_versions),
)
