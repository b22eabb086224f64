"""Shows a rollout: its progress, the cause of a failure, and at the end the URLs."""

import sys
from contextlib import aclosing, suppress
from typing import TYPE_CHECKING, Final

from decube.applications.names import FILL_CONTAINER, RESOURCES, SERVICE_LABEL, reference_of
from decube.applications.objects import PODS
from decube.cli.orchestrator.why import WHY_PATH, diagnosis_lines
from decube.cli.terminal.output import print_line, print_object
from decube.cli.terminal.table import escape_controls
from decube.client.kubernetes.pod_streams import read_log
from decube.kit.clock import SystemClock
from decube.kit.errors import DecubeError

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.applications.objects import Application
    from decube.applications.revisions import Revision
    from decube.applications.workload_state import WorkloadState
    from decube.client.kubernetes.resource import Object

_LOG_QUERY: Final = {"tailLines": "15", "limitBytes": "16384"}
_ADDRESS_TRIES, _ADDRESS_POLL_S = 25, 0.2
_HTTP_PORTS: Final = (80, 3000, 5000, 8000, 8080)


def print_progress(text: str) -> None:
    """Print a line that is not the command's result."""
    print(escape_controls(text), file=sys.stderr, flush=True)


class RolloutDisplay:
    """Prints each change of a rollout to standard error."""

    def __init__(self, application: "Application") -> None:
        self._application = application
        self._shown: dict[str, str] = {}
        self._delays_shown: set[tuple[str, str]] = set()

    def progress(self, subject: str, text: str) -> None:
        """Print the state of a service or an object, if it is new."""
        if self._shown.get(subject) != text:
            self._shown[subject] = text
            print_progress(f"{subject}: {text}")

    async def explain_delay(self, workload: "Object", state: "WorkloadState") -> None:
        """Print the root cause of a wait in one line, once for each reason."""
        service = workload["metadata"]["labels"][SERVICE_LABEL]
        with suppress(DecubeError):
            causes, _ = await self._diagnose(workload, state)
            # A probe's output can differ each time.
            if causes and (key := (service, causes[-1]["reason"])) not in self._delays_shown:
                self._delays_shown.add(key)
                root = causes[-1]
                message = root["message"].partition("\n")[0]
                print_progress(f"{service}: {root['kind']} {root['name']} {message}")

    async def explain(self, workload: "Object", state: "WorkloadState") -> None:
        """Print the chain of causes as `decube why` does, and the last lines of the log."""
        with suppress(DecubeError):  # another cluster has no diagnosis
            causes, stopped = await self._diagnose(workload, state)
            # The pod is about to be removed, so its next step would lead nowhere.
            final = {"causes": causes, "stopped": stopped, "next_step": ""}
            if causes:
                causes[0].pop("next_step", None)
                for line in diagnosis_lines(reference_of(workload), final):
                    print_progress(line)
        if state.container == FILL_CONTAINER and state.has_exited:
            print_progress(
                "A new volume is filled with the image's /bin/sh and cp. If it has none, add "
                ":nocopy to the mount, as in data:/data:nocopy"
            )
        if state.container and (log := await self._last_lines(state)):
            print_progress(f"The last lines of {workload['metadata']['labels'][SERVICE_LABEL]}:")
            for line in log.decode(errors="replace").splitlines():
                print_progress(f"  {line}")

    async def _diagnose(
        self, workload: "Object", state: "WorkloadState"
    ) -> "tuple[list[Object], str]":
        """Return the chain of causes, and why its search stopped. Raises `DecubeError`."""
        api, namespace = self._application.api, self._application.namespace
        path = RESOURCES[workload["kind"]].path(namespace, workload["metadata"]["name"])
        path = PODS.path(namespace, state.pod) if state.pod else path
        diagnosis = await api.call("GET", WHY_PATH + path)
        causes = diagnosis["causes"] or diagnosis.get("pending") or []
        # A container that has just been restarted fails its probe, but that is not why it exited.
        if state.has_exited and causes and causes[-1]["reason"] in ("ProbeFailed", "NotReady"):
            causes = []
        return causes, diagnosis["stopped"]

    async def _last_lines(self, state: "WorkloadState") -> bytes:
        pod = self._application.namespace, state.pod
        for previous in ("true", "false"):
            query = {**_LOG_QUERY, "container": state.container, "previous": previous}
            with suppress(DecubeError):
                async with aclosing(read_log(self._application.api, pod, query)) as chunks:
                    if log := b"".join([chunk async for chunk in chunks]):
                        return log
        return b""


def urls_of(objects: "Iterable[Object]") -> list[str]:
    """Return the domains of an application, and the first address of each published port."""
    domains, ports = [], []
    for obj in objects:
        spec = obj.get("spec") or {}
        if obj["kind"] == "Ingress":
            scheme = "https" if spec.get("tls") else "http"
            domains += [f"{scheme}://{rule['host']}" for rule in spec["rules"]]
        elif obj["kind"] == "Service":
            for address in addresses_of(obj)[:1]:
                host = f"[{address}]" if ":" in address else address
                ports += [f"{_scheme_of(port)}://{host}:{port['port']}" for port in spec["ports"]]
    return [*domains, *ports]


def _scheme_of(port: "Object") -> str:
    is_http = port["protocol"] == "TCP" and {port["port"], port["targetPort"]} & set(_HTTP_PORTS)
    return "http" if is_http else str(port["protocol"].lower())


def addresses_of(obj: "Object") -> list[str]:
    """Return the addresses at which a Service or an Ingress is served."""
    entries = obj.get("status", {}).get("loadBalancer", {}).get("ingress") or ()
    return [entry.get("ip") or entry["hostname"] for entry in entries]


async def print_result(application: "Application", revision: "Revision", output: str) -> None:
    """Print which revision runs, and where."""
    for _ in range(_ADDRESS_TRIES):
        stored = await application.read(["Service", "Ingress"])
        pending = [
            reference
            for reference, obj in stored.items()
            if obj["spec"].get("type") == "LoadBalancer" and not addresses_of(obj)
        ]
        if not pending:
            break
        await SystemClock().sleep(_ADDRESS_POLL_S)
    name, namespace, urls = application.name, application.namespace, urls_of(stored.values())
    for reference in pending:
        why = f"`decube why {reference} -n {namespace}`"
        print_progress(f"warning: {reference} has no address, as when its port is taken; see {why}")
    if output in ("json", "yaml"):
        result = {"name": name, "namespace": namespace, "revision": revision.number, "urls": urls}
        print_object(result, output)
    elif output == "name":
        print_line(name)
    else:
        where = f" at {', '.join(urls)}" if urls else "; it publishes no port"
        print_line(f"revision {revision.number} of {name} is running{where}")
