"""The job files among the inputs of `apply`, `diff` and `delete`.

Jobs are not Kubernetes objects. They go to the REST API, so they need no orchestrator.
Most inputs have no jobs, so their client is imported only when one is found.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from decube.cli.kubernetes.connection import has_ca_in_first
from decube.cli.kubernetes.kubeconfig_variable import choose_kubeconfigs
from decube.client.rest import DEFAULT_ADDRESS, RestClient
from decube.client.routes import KUBERNETES
from decube.kit.errors import Invalid, NotFound, Unimplemented
from decube.model.qualified_names import namespace_of

if TYPE_CHECKING:
    from decube.cli.kubernetes.manifests import Definitions
    from decube.cli.kubernetes.options import Cluster, WaitingCluster
    from decube.cli.resources import Object
    from decube.model.job_files import JobFromFile

_SERVER_FIELDS: Final = ("created_at", "updated_at", "resource_version", "uid", "generation")


class BoundJob(NamedTuple):
    """A job from a file, and the server that it is meant for."""

    source: JobFromFile
    client: RestClient

    @property
    def reference(self) -> str:
        """The name with its type, as in `job/backup`."""
        return f"job/{self.source.name}"

    def apply(self, *, dry_run: bool) -> tuple[Object | None, Object]:
        """Create or replace the job; return it as it was and as it is. Raises `DecubeError`."""
        from decube.cli.jobs.definitions import stored_job_of
        from decube.cli.jobs.output import JOB

        query, job = {"dry_run": "true"} if dry_run else {}, self.source.job
        with self.source.prefix_errors_with_source():
            path = JOB.path(self.source.name)
            try:
                old = self.client.call("GET", path)["job"]
            except NotFound:
                route = JOB.route_for(self.source.name)
                created = self.client.call("POST", route, query=query, body=definition_of(job))
                return None, stored_job_of(created)
            return old, stored_job_of(self.client.call("PUT", path, query=query, body=job))

    def delete(self) -> None:
        """Delete the job with its secrets. Raises `DecubeError`."""
        from decube.cli.jobs.output import JOB

        if not JOB.delete(self.client, self.source.name):
            raise NotFound(f"no such job: {self.source.name}")


def bind_jobs(definitions: Definitions, cluster: Cluster | WaitingCluster) -> list[BoundJob]:
    """Choose the server for jobs. Raises `Invalid` if a kubeconfig selects another cluster.

    Otherwise one command could change the objects of one cluster, and the jobs of another.
    """
    if not definitions.jobs:
        return []
    from decube.cli.jobs.client import job_client

    server = cluster.server()
    client = job_client(server)
    kubeconfigs = str(cluster.kubeconfig or "")
    if not kubeconfigs and definitions.objects:
        kubeconfigs = choose_kubeconfigs(server).paths
    if kubeconfigs and server.address is DEFAULT_ADDRESS and not _is_in(kubeconfigs, client):
        raise Invalid(
            f"the jobs would go to {client.address}, which is not the cluster of {kubeconfigs}",
            field="address",
            hint="--address or DECUBE_ADDRESS selects the server for jobs",
        )
    jobs = [
        job.in_namespace(cluster.effective_namespace()) if job.lacks_namespace else job
        for job in definitions.jobs
    ]
    for job in jobs:
        if namespace_of(job.name):
            job.in_namespace(cluster.namespace)
        elif "namespace" not in job.job:
            _reject_ambiguous(job, cluster.namespace or _namespace_of_context(cluster))
    return [BoundJob(job, client) for job in jobs]


def _reject_ambiguous(job: JobFromFile, namespace: str) -> None:
    """Raise `Invalid` for a global job that is meant for a namespace: all would share that job."""
    if namespace:
        with job.prefix_errors_with_source():
            raise Invalid(
                f"job {job.name} has no namespace, so it is global, but the command is for the "
                f"namespace {namespace}",
                field="namespace",
                hint=f'write `namespace: {namespace}` in the file, or `namespace: ""` for a '
                "global job",
            )


def _namespace_of_context(cluster: Cluster | WaitingCluster) -> str:
    """Return the namespace that a kubeconfig chooses in place of `default`, or ""."""
    if not (cluster.kubeconfig or choose_kubeconfigs(cluster.server()).paths):
        return ""
    namespace = cluster.effective_namespace()
    return "" if namespace == "default" else namespace


def _is_in(kubeconfigs: str, client: RestClient) -> bool:
    """Return whether a server has the CA of the first kubeconfig in a list."""
    try:
        ca = client.call("GET", KUBERNETES)["certificate_authority"]
    except Unimplemented:
        return False
    return has_ca_in_first(kubeconfigs, ca)


def definition_of(job: Object) -> Object:
    """Return a job without the fields that the server sets."""
    return {"name": job["name"]} | {key: job[key] for key in job if key not in _SERVER_FIELDS}
