"""Lists the workloads that run. One pod stands for all replicas."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from decube.apiserver.diagnosis.findings import DiagnosedObjectRef
from decube.kube import kinds, pods
from decube.kube.metadata import controller_of, is_terminating, name_of, namespace_of
from decube.registry.admission.plugins.pod_security import pod_or_template_of

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.apiserver.diagnosis.view import UserScopedLister
    from decube.kube import api
    from decube.kube.kinds import ResourceKind

type Workloads = dict[DiagnosedObjectRef, Workload]

_OWNERS: Final[dict[str, ResourceKind]] = {
    kind.singular: kind
    for kind in (
        kinds.DEPLOYMENTS,
        kinds.STATEFUL_SETS,
        kinds.DAEMON_SETS,
        kinds.REPLICA_SETS,
        kinds.REPLICATION_CONTROLLERS,
        kinds.JOBS,
    )
}


class Workload(NamedTuple):
    """A workload with a pod. For a CronJob, that is the pod of its next run."""

    subject: DiagnosedObjectRef
    pod: api.Pod
    pod_count: int = 1

    @property
    def is_running(self) -> bool:
        """Whether it has something to lose."""
        return self.subject.kind is kinds.CRON_JOBS or pods.phase_of(self.pod) == "Running"


def list_workloads(view: UserScopedLister, namespaces: list[str]) -> Workloads:
    """Return the workloads with an active pod, and the CronJobs. Jobs end, and are left out."""
    found: Workloads = {}
    for namespace in namespaces:
        for workload in (*_with_pods(view, namespace), *_cron_jobs(view, namespace)):
            known = found.get(workload.subject)
            chosen = known if known and (known.is_running or not workload.is_running) else workload
            found[workload.subject] = chosen._replace(pod_count=known.pod_count + 1 if known else 1)
    return found


def workload_of(pod: api.Pod) -> DiagnosedObjectRef:
    """Return the built-in workload that keeps a pod running, or else the pod itself."""
    singular, _, name = pods.workload_of(pod).partition("/")
    owner = controller_of(pod)
    if owner and singular in _OWNERS and "." not in owner.get("apiVersion", ""):
        return DiagnosedObjectRef(_OWNERS[singular], namespace_of(pod), name)
    return DiagnosedObjectRef(kinds.PODS, namespace_of(pod), name_of(pod))


def next_pod_of(subject: DiagnosedObjectRef, obj: Any) -> api.Pod:  # noqa: ANN401 - any workload
    """Return the pod that a workload would create, before admission."""
    pod = pod_or_template_of(subject.kind, obj)
    return {**pod, "metadata": {**pod.get("metadata", {}), "namespace": subject.namespace}}


def _with_pods(view: UserScopedLister, namespace: str) -> Iterator[Workload]:
    for pod in view.pods_matching(namespace, {}):
        if pods.is_active(pod) and not pods.has_no_containers(pod):
            subject = workload_of(pod)
            if subject.kind is not kinds.JOBS:
                yield Workload(subject, pod)


def _cron_jobs(view: UserScopedLister, namespace: str) -> Iterator[Workload]:
    for cron_job in view.list_if_allowed(kinds.CRON_JOBS, namespace):
        if not cron_job["spec"].get("suspend") and not is_terminating(cron_job):
            subject = DiagnosedObjectRef.from_object(kinds.CRON_JOBS, cron_job)
            yield Workload(subject, next_pod_of(subject, cron_job))
