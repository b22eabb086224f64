"""The pod backend that runs jobs on this machine, through containerd or another CRI runtime."""

from __future__ import annotations

import asyncio
import re
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

from decube.cri.client import ContainerRuntime
from decube.cri.containerd_paths import locate_containerd
from decube.cri.image_names import pull_failure_reason
from decube.cri.logs import LogFile, LogPipe, LogWatch, LogWatcher, unlink_log_pipe
from decube.cri.processes import terminate_processes
from decube.cri.registries.puller import ImagePuller
from decube.cri.types import (
    ContainerConfig,
    ContainerExit,
    Mount,
    Resources,
    SandboxConfig,
    SecurityOptions,
)
from decube.images.private import may_use_without_pull
from decube.images.references import is_cluster_image, owning_namespaces
from decube.jobs.executor.runtimes.interface import EXCHANGE, POD_EXCHANGE_PATH
from decube.jobs.executor.supervisor import secret_files
from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.errors import DecubeError, Internal, Unavailable, Unimplemented, system_reason

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    from decube.jobs.executor.supervisor.protocol import StartRequest

_OWNER_LABEL: Final = "decube-executor"
_ATTEMPT_LABEL: Final = "decube-attempt"
_LOG_LABEL: Final = "decube-log"
"""Sandbox labels: the instance id of the executor, the key of the attempt, and its log's path."""
_LOG: Final = "log"
_STATUS_POLL_S: Final = 5.0
"""The interval at which the status of a container without output is polled."""
_POLLS: Final = BackoffPolicy(initial_s=0.005, max_s=_STATUS_POLL_S)
_POLLS_MAX: Final = 10
_SIGTERM_NAMES: Final = ("", "SIGTERM", "TERM", "15")
_TAGGED: Final = re.compile(r":[^/]+$|@")


class ContainerdBackend:
    """Manages one executor's pod sandboxes in the CRI runtime that listens on `socket`."""

    def __init__(
        self, socket: Path, registries: Path, owner: str, *, uses_host_network: bool
    ) -> None:
        self.uses_host_network = uses_host_network
        self.owner = owner
        self.runtime = ContainerRuntime(socket)
        self.puller = ImagePuller(self.runtime, registries)
        self.changes = LogWatcher()
        self._socket = socket

    async def open(self) -> None:
        """Check that the runtime is ready, and remove the sandboxes of a killed supervisor."""
        try:
            problems = await self.runtime.failed_conditions()
        except Unavailable as error:
            raise Unavailable(
                f"containerd does not respond at {self._socket}: {error.message}",
                hint="start it, or give its socket with --containerd",
            ) from error
        except Unimplemented as error:
            raise Unavailable(
                f"containerd at {self._socket} does not speak the CRI",
                hint='leave out --containerd, or remove "cri" from its disabled_plugins',
            ) from error
        if "RuntimeReady" in problems:
            raise Unavailable(
                f"containerd is not ready: {problems['RuntimeReady']}", hint="see its log"
            )
        if "NetworkReady" in problems and not self.uses_host_network:
            raise Unavailable(
                f"containerd has no network for containers: {problems['NetworkReady']}",
                hint=f"add a CNI configuration to {locate_containerd(self._socket).cni}, or start "
                "with --network host",
            )
        for pod in await self.runtime.list_sandboxes({_OWNER_LABEL: self.owner}):
            if log := pod.labels.get(_LOG_LABEL):
                unlink_log_pipe(Path(log))
            await self.runtime.remove_sandbox(pod.id)

    def create(self, request: StartRequest, directory: Path) -> ContainerdPod:
        """Return the not yet started pod for a run's attempt, which logs to `directory`."""
        return ContainerdPod(self, request, directory)

    async def close(self) -> None:
        """Close the connection to the CRI runtime."""
        self.changes.close()
        await self.runtime.close()


class ContainerdPod:
    """A pod sandbox with the single container of one attempt."""

    def __init__(self, backend: ContainerdBackend, request: StartRequest, directory: Path) -> None:
        self._backend = backend
        self._runtime = backend.runtime
        self._request = request
        self._directory = directory
        self._labels = {_OWNER_LABEL: backend.owner, _ATTEMPT_LABEL: request["id"]}
        self._container_id = ""
        self._exit: ContainerExit | None = None
        self._changes: LogWatch | None = None
        self._pipe: LogPipe | None = None

    async def prepare(self, note: Callable[[str], None]) -> None:
        """Pull the image if it is absent or private to other namespaces, or its tag is `latest`."""
        image = self._request["image"]
        if not is_cluster_image(image):
            await self._pull_if_needed(image, note)
        # An agent on this machine may have left the image of any namespace in the cache.
        found = await self._runtime.images.find(image)
        if is_cluster_image(image) or (found is not None and owning_namespaces(found.names)):
            raise Internal(f"{image} is an image of the cluster: only pods of its namespace run it")

    async def _pull_if_needed(self, image: str, note: Callable[[str], None]) -> None:
        found, namespace = (
            await self._runtime.images.find(image),
            self._request.get("namespace", ""),
        )
        is_present = found is not None and await may_use_without_pull(
            self._runtime, namespace, found
        )
        if is_present and not _has_latest_tag(image):
            return
        note(f"pulling {image}")
        puller = self._backend.puller
        await puller.refresh()
        if puller.problem:
            note(f"the settings of registries are not applied: {puller.problem}")
        try:
            await puller.pull(image)
        except DecubeError as error:
            reason = pull_failure_reason(error.message)
            if not is_present:
                raise Internal(f"cannot pull {image}: {reason}") from error
            note(f"the image that is already here is used, because the pull failed: {reason}")

    async def start(self) -> None:
        """Start the sandbox and its container."""
        request, log = self._request, self._directory / _LOG
        pod = SandboxConfig(
            namespace="decube-jobs",
            name=request["id"].replace(".", "-"),
            uid=request["id"],
            log_directory=self._directory,
            labels=self._labels | {_LOG_LABEL: str(log)},
            uses_host_network=self._backend.uses_host_network,
        )
        exchange = self._directory.with_name(EXCHANGE)
        mount = Mount(path=POD_EXCHANGE_PATH, source=str(exchange), needs_relabel=True)
        container = ContainerConfig(
            name="job",
            image=request["image"],
            log_name=_LOG,
            command=tuple(request["command"]),
            working_directory=request.get("directory", ""),
            environment=secret_files.pod_environment(request),
            mounts=((mount,) if exchange.is_dir() else ()) + await self._mount_secret_files(),
            resources=Resources(memory_bytes=request["memory_bytes"], cpus=request["cpus"]),
            # Containers share a bridge, on which raw sockets can divert the traffic of others.
            security=SecurityOptions(dropped_capabilities=("NET_RAW",) * ("namespace" in request)),
        )
        # Watch the log before starting the container, which can exit at once.
        self._changes = self._backend.changes.watch(self._directory)
        try:
            pod_id = await self._runtime.run_sandbox(pod)
            self._pipe = LogPipe(log)
            self._container_id = await self._runtime.run_container(pod_id, pod, container)
        except DecubeError as error:
            raise Internal(f"cannot start the container: {error.message}") from error
        finally:
            unlink_log_pipe(log)

    async def _mount_secret_files(self) -> tuple[Mount, ...]:
        """Write the job's secret files, and return their mount if it has any."""
        if not self._request.get("secret_files"):
            return ()
        image = await self._runtime.images.find(self._request["image"])
        user = "" if image is None else image.user
        try:
            source = secret_files.write_for_container(self._request, self._directory, user)
        except OSError as error:
            raise Internal(f"cannot write the secret files: {system_reason(error)}") from error
        path = secret_files.POD_PATH
        return (Mount(path=path, source=str(source), is_read_only=True, needs_relabel=True),)

    async def output(self) -> AsyncIterator[bytes]:
        """Yield the container's output until it has exited."""
        pipe = self._pipe
        while pipe is not None:
            has_ended = self._exit is not None
            while data := pipe.read():
                yield data
                await asyncio.sleep(0)
            if has_ended or not pipe.has_writer:
                break
            if not await pipe.wait(_STATUS_POLL_S):
                await self._poll_container_exit()
        if self._changes is not None:
            self._changes.is_closed = True
        async for data in self._follow_log_file():
            yield data

    async def _follow_log_file(self) -> AsyncIterator[bytes]:
        """Wait for the container's exit. A runtime that was restarted writes to a file."""
        log = LogFile(self._directory / _LOG, punches_holes=True)
        changes, polls = self._changes, Backoff(_POLLS)
        try:
            while True:
                has_ended = self._exit is not None
                while data := log.read():
                    yield data
                    await asyncio.sleep(0)
                if has_ended or changes is None:
                    return
                if changes.is_closed:
                    await polls.pause()
                    if polls.failures > _POLLS_MAX:  # the runtime was restarted, and writes again
                        changes.is_closed = False
                        polls.reset()
                elif await changes.wait(_STATUS_POLL_S) and not changes.is_closed:
                    continue
                await self._poll_container_exit()
        finally:
            log.close()

    async def _poll_container_exit(self) -> None:
        try:
            self._exit = await self._runtime.get_container_exit(self._container_id)
        except Unavailable:  # containers run on while their runtime is restarted
            return

    async def result(self) -> tuple[int, str]:
        """Return the exit code, and a reason such as an OOM kill."""
        if self._exit is None:
            raise Internal("the result of the container is not known")
        limit = self._request["memory_bytes"]
        reason = f"it used more than its limit of {limit} bytes of memory"
        reasons = [reason if self._exit.is_out_of_memory else self._exit.message]
        if self._pipe is not None and self._pipe.may_have_lost_end(self._exit.finished_at_ns):
            reasons.append("its log may lack its end: containerd was seconds behind at the exit")
        return self._exit.code, "; ".join(filter(None, reasons))

    async def stop(self, grace_s: float) -> None:
        """Stop all processes of the container. An image's `STOPSIGNAL` goes only to its command."""
        if grace_s and await self._has_default_stop_signal():
            kill = partial(self._runtime.stop_container, self._container_id, 0)
            if await terminate_processes(self._container_id, kill):
                return
        await self._runtime.stop_container(self._container_id, grace_s)

    async def _has_default_stop_signal(self) -> bool:
        try:
            name = await self._runtime.images.stop_signal(self._request["image"])
        except DecubeError, ValueError:
            return False  # the runtime knows the signal
        return name.upper() in _SIGTERM_NAMES

    async def remove(self) -> None:
        """Remove the sandbox and its log file."""
        if self._pipe is not None:
            self._pipe.close()
            self._pipe = None
        if self._changes is not None:
            self._backend.changes.forget(self._changes)
            self._changes = None
        for pod in await self._runtime.list_sandboxes(self._labels):
            await self._runtime.remove_sandbox(pod.id)
        (self._directory / _LOG).unlink(missing_ok=True)


def _has_latest_tag(image: str) -> bool:
    """Return whether an image reference has the mutable tag `latest`, explicitly or by default."""
    return image.endswith(":latest") or not _TAGGED.search(image)
