"""Helpers for workloads, such as Jobs, that registry strategies and controllers share."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kube.metadata import LAST_APPLIED_ANNOTATION

if TYPE_CHECKING:
    from decube.kube.api import Job, JobCondition, JobStatus

TRACKING_FINALIZER: Final = "batch.kubernetes.io/job-tracking"
"""Keeps a Job's pod until the Job controller has counted it."""
HELD: Final = "migrate.decube.io/held"
"""The label of a workload that waits to be started, with the argument of `migrate start`."""
DAEMON_SET_GENERATION: Final = "deprecated.daemonset.template.generation"
"""The annotation that counts the changes of a DaemonSet's pod template."""
REVISION_ANNOTATION: Final = "deployment.kubernetes.io/revision"
REVISION_HISTORY_ANNOTATION: Final = "deployment.kubernetes.io/revision-history"
DESIRED_REPLICAS_ANNOTATION: Final = "deployment.kubernetes.io/desired-replicas"
MAX_REPLICAS_ANNOTATION: Final = "deployment.kubernetes.io/max-replicas"
UNVERSIONED_ANNOTATIONS: Final = (
    LAST_APPLIED_ANNOTATION,
    "deprecated.deployment.rollback.to",
    REVISION_ANNOTATION,
    REVISION_HISTORY_ANNOTATION,
    DESIRED_REPLICAS_ANNOTATION,
    MAX_REPLICAS_ANNOTATION,
)
"""Never copied between a Deployment and its ReplicaSets, like `annotationsToSkip`."""
TEMPLATE_HASH_LABEL: Final = "pod-template-hash"
REVISION_HASH_LABEL: Final = "controller-revision-hash"
POD_NAME_LABEL: Final = "statefulset.kubernetes.io/pod-name"
POD_INDEX_LABEL: Final = "apps.kubernetes.io/pod-index"
JOB_UID_LABELS: Final = ("controller-uid", "batch.kubernetes.io/controller-uid")
"""The labels with a Job's uid on its pods: the legacy one and the current one."""
JOB_COMPLETE: Final = "Complete"
JOB_FAILED: Final = "Failed"


def true_job_conditions_by_type(status: JobStatus) -> dict[str, JobCondition]:
    """Return the conditions of a Job that have the status "True", by type."""
    conditions = status.get("conditions") or ()
    return {item["type"]: item for item in conditions if item["status"] == "True"}


def job_finished_condition(job: Job) -> JobCondition:
    """Return the true `Complete` or `Failed` condition of a Job, or {} if it is not finished."""
    conditions = true_job_conditions_by_type(job.get("status", {}))
    return conditions.get(JOB_COMPLETE) or conditions.get(JOB_FAILED, {})
