"""The job files among the inputs of `apply`, `diff` and `delete`.

Jobs are not Kubernetes objects. They go to the REST API, so they need no orchestrator.
Most inputs have no jobs, so their client is imported only when one is found.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from decube.cli.orchestrator.connection import has_ca_in_first
from decube.cli.orchestrator.kubeconfig_variable import choose_kubeconfigs
from decube.cli.terminal.errors import report
from decube.client.rest import DEFAULT_ADDRESS, RestClient
from decube.client.routes import KUBERNETES
from decube.kit.errors import DecubeError, Denied, Invalid, NotFound, Unimplemented
from decube.model.qualified_names import namespace_of

if TYPE_CHECKING:
    from decube.cli.orchestrator.manifests import Definitions
    from decube.cli.orchestrator.options import Cluster, WaitingCluster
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
    # Any other job without a namespace is global: released files rely on that, also with -n.
    jobs = [
        job.in_namespace(cluster.effective_namespace()) if job.lacks_namespace else job
        for job in definitions.jobs
    ]
    for job in jobs if cluster.namespace else ():
        _check_namespace(job, cluster.namespace)
    return [BoundJob(job, client) for job in jobs]


def error_with_namespace_hint(error: DecubeError, job: BoundJob, namespace: str) -> DecubeError:
    """Explain the denial of a global job. The server would suggest the option that was given."""
    if isinstance(error, Denied) and namespace and not namespace_of(job.source.name):
        hint = f"this job is global, also with --namespace: add `namespace: {namespace}` to it"
        error.details = {**error.details, "hint": hint}
    return error


def _check_namespace(job: JobFromFile, namespace: str) -> None:
    """Reject a job of another namespace than `--namespace`, and warn of a global one."""
    if namespace_of(job.name):
        job.in_namespace(namespace)
    else:
        report(
            f"warning: {job.location}: job {job.name} is global, also with --namespace",
            f"for a job of the team, write `namespace: {namespace}` in the file",
        )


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
