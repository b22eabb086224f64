"""Gives the runs of any runtime their kubeconfig, and keeps it pointing to a living server.

`KUBECONFIG` and `DECUBE_CACERT` are secret files. The executor builds them, because only it knows
how its machine reaches the servers. A kubeconfig has one server. When the executor fails over, it
replaces that in the file, and the job's next command follows. A pod on Kubernetes keeps its file,
so in a cluster with several servers it uses their Service.

    runs/RUN.ATTEMPT/cluster.json   the server in the kubeconfig, for a restarted executor
"""

from __future__ import annotations

import os
import stat
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

import msgspec
import structlog
from msgspec.structs import replace

from decube.client.kubernetes.kubeconfig_file import encode_pem_data, kubeconfig_of
from decube.client.routes import KUBERNETES_MOUNT
from decube.client.servers import is_loopback_url, share_a_ca
from decube.jobs.executor.runtimes.interface import attempt_key, result_without_job
from decube.jobs.executor.supervisor.directories import RunDirectory
from decube.jobs.protocol import TOKEN_VARIABLE, RunCluster
from decube.kit.errors import Unavailable

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from decube.jobs.executor.runtimes.interface import JobRuntime, RuntimeEvents
    from decube.jobs.executor.supervisor.protocol import EndCause
    from decube.jobs.protocol import Assignment

_KUBECONFIG: Final = "KUBECONFIG"
_KUBECONFIG_BYTES_MAX: Final = 1 << 20
_STATE: Final = "cluster.json"
_SERVICE_URL: Final = "https://kubernetes.default.svc"
_log = structlog.get_logger("decube.executor")


@dataclass(slots=True, kw_only=True)
class ServerAccess:
    """How an executor reaches the REST API, and what of that its jobs can use too.

    `urls` has the current server first. `ca_pem` "" means the system's CAs. Jobs that are
    `is_isolated` have their own loopback. `pods_ca_pem` is the CA of the cluster in which they run.
    """

    urls: Callable[[], tuple[str, ...]]
    ca_pem: str = ""
    needs_certificate: bool = False
    runs_images: bool = False
    is_isolated: bool = False
    pods_ca_pem: str = ""

    def rest_urls(self, cluster: RunCluster) -> list[str]:
        """Return the addresses of the REST API for a job. They have the same scheme."""
        own = [url for url in self.urls() if not url.startswith("unix:")]
        listed = (server.address for server in cluster.servers if server.address)
        usable = [*filter(self._is_reachable, own)] or [*filter(self._is_reachable, listed)]
        return [url for url in usable if url.partition(":")[0] == usable[0].partition(":")[0]]

    def rest_ca_pem(self, cluster: RunCluster) -> str:
        """Return the CA of `rest_urls`; "" if there is none, or the system has it."""
        has_tls = any(url.startswith("https:") for url in self.rest_urls(cluster))
        return (cluster.ca_pem if self._uses_socket() else self.ca_pem) if has_tls else ""

    def kubernetes_api(self, cluster: RunCluster) -> tuple[str, str]:
        """Return the URL and the CA of the Kubernetes API for a job. Raises `Unavailable`."""
        current = self.urls()[0]
        servers = sorted(cluster.servers, key=lambda server: server.address != current)
        direct = [server for server in servers if self._is_reachable(server.kubernetes_address)]
        if share_a_ca(self.pods_ca_pem.strip(), cluster.ca_pem.strip()) and len(direct) != 1:
            return _SERVICE_URL, cluster.ca_pem
        rest = next(iter(self.rest_urls(cluster)), "")
        # Behind a load balancer or NAT, only the executor's own way is known to work.
        is_listed = direct and (direct[0].address == current or self._uses_socket())
        if rest.startswith("https:") and not (is_listed or self.needs_certificate):
            return rest + KUBERNETES_MOUNT, self.rest_ca_pem(cluster)
        if not direct:
            raise Unavailable(
                "it cannot reach the Kubernetes API, which listens only on the server's loopback "
                "address: set orchestrator.address there to one that this job can reach"
            )
        return f"https://{direct[0].kubernetes_address}", cluster.ca_pem

    def _uses_socket(self) -> bool:
        return self.urls()[0].startswith("unix:")

    def _is_reachable(self, address: str) -> bool:
        is_local = self._uses_socket() or is_loopback_url(self.urls()[0])
        return not is_loopback_url(address) or (is_local and not self.is_isolated)


class _Target(msgspec.Struct):
    """The Kubernetes API in a job's kubeconfig, chosen while the executor used `rest_url`."""

    cluster: RunCluster
    url: str
    ca_pem: str
    rest_url: str


class IdentityRuntime:
    """A `JobRuntime` around another one. `directory` is the executor's data directory."""

    _events: RuntimeEvents

    def __init__(self, runtime: JobRuntime, access: ServerAccess, directory: Path) -> None:
        self._runtime = runtime
        self._access = access
        self._directory = directory
        self._targets: dict[str, _Target] = {}

    async def open(self, events: RuntimeEvents) -> None:
        """Open the runtime, and take over the kubeconfigs of the jobs that still run."""
        self._events = events
        for file in self._directory.glob(f"runs/*/{_STATE}"):
            with suppress(OSError, msgspec.DecodeError):
                target = msgspec.json.decode(file.read_bytes(), type=_Target)
                self._targets[file.parent.name] = target
        await self._runtime.open(events)

    def renew(self, stop_at_s: float, kill_at_s: float) -> None:
        """Pass the deadlines of the lease on, and let jobs follow to the server that renewed it."""
        self._runtime.renew(stop_at_s, kill_at_s)
        rest_url = self._access.urls()[0] if self._targets else ""
        for key, target in self._targets.items():
            if target.rest_url != rest_url:
                try:
                    self._follow(key, target)
                except FileNotFoundError:
                    continue  # its image is being pulled, it has ended, or it is a pod
                except (OSError, Unavailable) as error:
                    _log.warning("cannot update a kubeconfig", attempt=key, error=str(error))
                target.rest_url = rest_url

    def start(self, assignment: Assignment) -> None:
        """Start a job. One with a ServiceAccount never starts without its credentials."""
        key = attempt_key(assignment.run, assignment.attempt)
        try:
            if assignment.task.service_account:
                assignment = self._with_credentials(key, assignment)
        except Unavailable as error:
            result = result_without_job(key, f"the job gets no kubeconfig: {error.message}")
            self._events.ended(result, os.devnull)
        else:
            self._runtime.start(assignment)

    def stop(self, attempt: str, cause: EndCause, grace_s: float) -> None:
        """Stop a job."""
        self._runtime.stop(attempt, cause, grace_s)

    def forget(self, attempt: str) -> None:
        """Let the runtime delete the directory of an attempt."""
        self._targets.pop(attempt, None)
        self._runtime.forget(attempt)

    async def close(self) -> None:
        """Close the runtime."""
        await self._runtime.close()

    def _with_credentials(self, key: str, assignment: Assignment) -> Assignment:
        """Add the variables and files that lead a job to the servers. Raises `Unavailable`."""
        access, cluster = self._access, assignment.cluster
        if cluster is None or not (token := assignment.environment.get(TOKEN_VARIABLE)):
            raise Unavailable("the server has sent no token")
        url, ca_pem = access.kubernetes_api(cluster)
        fields = {"server": url}
        if ca_pem:
            fields["certificate-authority-data"] = encode_pem_data(ca_pem.encode())
        config = kubeconfig_of(fields, {"token": token}, user="run", namespace=cluster.namespace)
        files, variables = {_KUBECONFIG: config.decode()}, dict(assignment.environment)
        if rest_urls := access.rest_urls(cluster):
            variables["DECUBE_ADDRESS"] = ",".join(rest_urls)
        if rest_ca_pem := access.rest_ca_pem(cluster):
            files["DECUBE_CACERT"] = rest_ca_pem
        self._save(key, _Target(cluster, url, ca_pem, access.urls()[0]))
        names = (*assignment.secret_files, *files)
        return replace(assignment, environment=variables | files, secret_files=names)

    def _follow(self, key: str, target: _Target) -> None:
        """Put the executor's current server into a job's kubeconfig."""
        url, ca_pem = self._access.kubernetes_api(target.cluster)
        if url != target.url and ca_pem == target.ca_pem:
            run = RunDirectory(self._directory, key)
            _replace_in_kubeconfig(run, target.url, url, is_in_container=self._access.runs_images)
            target.url = url
            self._save(key, target)

    def _save(self, key: str, target: _Target) -> None:
        self._targets[key] = target
        run = RunDirectory(self._directory, key)
        with suppress(OSError):  # then the job stays with its server if the executor is restarted
            run.create()
            (run.path / _STATE).write_bytes(msgspec.json.encode(target))


def _replace_in_kubeconfig(run: RunDirectory, old: str, new: str, *, is_in_container: bool) -> None:
    """Replace a URL atomically, and keep what the job has changed. Raises `OSError`.

    The job can have swapped in another file. So this follows no link, and the copy has the owner
    and mode of the original.
    """
    path = run.secrets / "files" / _KUBECONFIG if is_in_container else run.secrets / _KUBECONFIG
    with os.fdopen(os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK), "rb") as file:
        status = os.fstat(file.fileno())
        if not stat.S_ISREG(status.st_mode) or status.st_size > _KUBECONFIG_BYTES_MAX:
            return
        content = file.read(_KUBECONFIG_BYTES_MAX)
    partial = run.path / _KUBECONFIG
    try:
        with os.fdopen(os.open(partial, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as copy:
            copy.write(content.replace(old.encode(), new.encode()))
            os.fchown(copy.fileno(), status.st_uid, -1)
            os.fchmod(copy.fileno(), status.st_mode & (0o444 if is_in_container else 0o600))
        partial.replace(path)
    finally:
        partial.unlink(missing_ok=True)
