"""What the cluster has of one database, and what the leader does about it. Both are plain data."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Literal, NamedTuple

from decube.applications.objects import claims_of
from decube.kube.conditions import is_condition_true
from decube.kube.databases.instances import is_server, primary_claim
from decube.kube.databases.replicated import DatabaseStatus
from decube.kube.metadata import is_terminating, name_of
from decube.kube.node_affinity import RequiredNodeAffinityMatcher
from decube.kube.nodes import is_node_ready
from decube.kube.taints import taints_of, untolerated_blocking_taints

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping, Sequence
    from typing import Any

    from decube.client.kubernetes.resource import Object
    from decube.kube.databases.replicated import State


@dataclass(frozen=True, kw_only=True)
class ObservedDatabase:
    """`name` is that of the Cluster. All but `nodes` are of its namespace."""

    name: str
    namespace_uid: str = ""
    deployment: Object | None = None
    cluster: Object | None = None
    claims: Sequence[Object] = ()
    """Those of the instances."""
    volumes: Mapping[str, Object] = field(default_factory=dict)
    """The application's claims that the Deployment's template mounts, by name."""
    jobs: Sequence[Object] = ()
    """Ours and the operator's."""
    pods: Sequence[Object] = ()
    """Those of the database, and any other with one of these claims."""
    nodes: Mapping[str, Any] = field(default_factory=dict)
    nodes_of_claims: Mapping[str, str] = field(default_factory=dict)
    missing: Collection[str] = ()
    """The claims whose node has not found their files."""
    is_cloning: bool = False
    """Whether the primary is sending its files to a new standby."""
    streaming: Collection[str] | None = None
    """The standbys that the primary reports as following it. None if it does not respond."""
    absent_s: Mapping[str, float] = field(default_factory=dict)
    """For how long the primary has missed each other standby."""
    unreachable_s: Mapping[str, float] = field(default_factory=dict)
    """For how long the leader has seen each node without a report of its agent."""

    @property
    def primary(self) -> Object | None:
        """The claim with all commits."""
        return primary_claim(self.claims, self.name)

    @property
    def serving_primary(self) -> str:
        """The name of the primary, unless a failover or a switchover is under way."""
        return serving_primary_of(self.cluster)

    def pods_with(self, claims: Iterable[Object | None]) -> list[Object]:
        """Return the pods that mount one of these claims."""
        names = {name_of(claim) for claim in claims if claim}
        return [pod for pod in self.pods if names & claims_of(pod)]

    def is_down(self, node: str) -> bool:
        """Return whether a node is unready or deleted. "" is no node."""
        return bool(node) and not (node in self.nodes and is_node_ready(self.nodes[node]))

    def is_serving(self, pod: Object) -> bool:
        """Return whether a pod is a ready instance that is to stay."""
        is_ready = is_condition_true(pod["status"].get("conditions"), "Ready")
        is_gone = is_terminating(pod) or self.is_down(pod["spec"].get("nodeName", ""))
        return is_server(pod) and is_ready and not is_gone


class Step(NamedTuple):
    """One write. `start` creates a Cluster, and `force` deletes a pod without its agent."""

    verb: Literal["create", "start", "apply", "patch", "delete", "force"]
    obj: Object
    metadata: Object = {}  # noqa: RUF012 - never changed
    """The change of a `patch`."""


class DatabasePlan(NamedTuple):
    """The next writes, and the status to report. The plan after them may have more."""

    status: DatabaseStatus | None
    steps: Sequence[Step] = ()


def serving_primary_of(cluster: Object | None) -> str:
    """Return the name of the primary, or "" during a failover or a switchover."""
    status = (cluster or {}).get("status", {})
    primary: str = status.get("currentPrimary", "")
    return primary if primary == status.get("targetPrimary") else ""


def report(state: State, detail: str, *steps: Step, next_step: str = "") -> DatabasePlan:
    """Return a plan with a status."""
    return DatabasePlan(DatabaseStatus(state=state, detail=detail, next_step=next_step), steps)


def delete(objects: Iterable[Object]) -> list[Step]:
    """Return the deletions of those objects that are not being deleted yet."""
    return [Step("delete", obj) for obj in objects if not is_terminating(obj)]


def has_files(claim: Object | None) -> bool:
    """Return whether a pod has ever had a claim."""
    return bool(claim and claim["spec"].get("volumeName"))


def usable_nodes(deployment: Object, nodes: Iterable[Any]) -> set[str]:
    """Return the nodes on which a new instance could start now."""
    matcher = RequiredNodeAffinityMatcher(deployment["spec"]["template"]["spec"])
    return {
        name_of(node)
        for node in nodes
        if is_node_ready(node) and not node.get("spec", {}).get("unschedulable")
        if not untolerated_blocking_taints(taints_of(node), ())
        if matcher.matches(name_of(node), node["metadata"].get("labels") or {})
    }
