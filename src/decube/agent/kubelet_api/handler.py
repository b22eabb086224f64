"""The routes of the kubelet API. All of them only read."""

from __future__ import annotations

import asyncio
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final

from decube.agent.kubelet_api.kubelet_metrics import kubelet_metrics_page, probe_metrics_page
from decube.agent.kubelet_api.node_logs import node_log_response
from decube.agent.kubelet_api.summary import SummaryProvider
from decube.agent.kubelet_api.usage import UsageCollector
from decube.agent.kubelet_api.usage_metrics import cadvisor_metrics_page, resource_metrics_page
from decube.agent.kubelet_api.volume_stats import VolumeStatsCache, read_filesystem_stats
from decube.agent.monitoring.listening_ports import read_listening_ports
from decube.agent.runtime.cri_config import POD_UID_LABEL
from decube.agent.runtime.state import IMAGE_ANNOTATION
from decube.kit.errors import NotFound
from decube.kit.http.server import Response, json_response
from decube.kit.prometheus_text import MEDIA_TYPE, MetricsPage
from decube.kube.local_volumes import SIZES_PATH
from decube.kube.metadata import key_of, uid_of
from decube.kube.nodes import LISTENERS_PATH
from decube.kube.pods import host_ports_of

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.agent.kubelet_api.sources import KubeletApiDataSources
    from decube.kit.http.server import Request
    from decube.kube.api import Pod

_TEXT: Final = "text/plain; charset=utf-8"


class KubeletApiHandler:
    """Serves the kubelet's monitoring endpoints, such as `/metrics` and `/stats/summary`."""

    def __init__(self, sources: KubeletApiDataSources) -> None:
        self._node, self._pods, self._options = sources
        self._usage = UsageCollector(self._node, self._list_pods)
        self._volumes = VolumeStatsCache(self._node)
        self._sizes = VolumeStatsCache(self._node)
        """Its own cache: the other one has the file systems of the same paths."""
        self._summaries = SummaryProvider(
            self._node, self._usage, self._volumes, self._options.data
        )
        self._routes: dict[str, Callable[[Request], Awaitable[Response]]] = {
            "/allocatedPods": self._serve_allocated_pods,
            "/configz": self._serve_configz,
            "/healthz": self._serve_healthz,
            "/healthz/ping": self._serve_healthz,
            "/metrics": self._serve_kubelet_metrics,
            "/metrics/cadvisor": self._serve_cadvisor_metrics,
            "/metrics/probes": self._serve_probe_metrics,
            "/metrics/resource": self._serve_resource_metrics,
            "/metrics/slis": self._serve_sli_metrics,
            "/pods": self._serve_pods,
            "/runningpods": self._serve_running_pods,
            LISTENERS_PATH: self._serve_listening_ports,
            SIZES_PATH: self._serve_local_volume_sizes,
            "/stats/summary": self._serve_stats_summary,
        }

    async def handle(self, request: Request) -> Response:
        """Return the response to an authorized request. Raises `DecubeError`."""
        if request.method not in ("GET", "HEAD"):
            allow = (("Allow", "GET, HEAD"),)
            return Response(HTTPStatus.METHOD_NOT_ALLOWED, b"only GET is possible\n", _TEXT, allow)
        if f"{request.path}/".startswith("/logs/"):
            return await node_log_response(request)
        if request.path.startswith("/allocatedPods/"):
            return self._serve_allocated_pod(request.path.removeprefix("/allocatedPods/"))
        if request.path not in self._routes:
            raise NotFound(f"the kubelet API has only /logs/, {', '.join(self._routes)}")
        return await self._routes[request.path](request)

    def _list_pods(self) -> list[Pod]:
        return [worker.pod for worker in self._pods.list_pod_workers() if not worker.is_gone]

    async def _serve_healthz(self, _: Request) -> Response:
        return Response(HTTPStatus.OK, b"ok", _TEXT)

    async def _serve_sli_metrics(self, _: Request) -> Response:
        page, labels = MetricsPage(), {"name": "ping", "type": "healthz"}
        page.add("kubernetes_healthcheck", "1 if a health check passes", [(labels, 1)])
        return _metrics_response(page)

    async def _serve_kubelet_metrics(self, _: Request) -> Response:
        page = await kubelet_metrics_page(self._node, self._list_pods(), self._volumes)
        return _metrics_response(page)

    async def _serve_cadvisor_metrics(self, _: Request) -> Response:
        usage = await self._usage.measure_node_and_pods()
        disk = read_filesystem_stats(self._options.data)
        return _metrics_response(cadvisor_metrics_page(usage, disk))

    async def _serve_resource_metrics(self, _: Request) -> Response:
        return _metrics_response(resource_metrics_page(await self._usage.measure_node_and_pods()))

    async def _serve_probe_metrics(self, _: Request) -> Response:
        return _metrics_response(probe_metrics_page(self._node.prober, self._list_pods()))

    async def _serve_stats_summary(self, request: Request) -> Response:
        is_brief = request.query.get("only_cpu_and_memory") == "true"
        return json_response(await self._summaries.get(only_cpu_and_memory=is_brief))

    async def _serve_local_volume_sizes(self, _: Request) -> Response:
        """Leave out a volume whose measurement takes long; a later request has it."""
        paths = {path.name: path for path in (self._options.data / "storage").glob("[a-z0-9]*")}
        stats = await self._sizes.measure_directories(paths)
        return json_response({name: measured.used_bytes for name, measured in stats.items()})

    async def _serve_listening_ports(self, _: Request) -> Response:
        """Include the host ports of pods, which have rules in the place of sockets."""
        listeners = await asyncio.to_thread(read_listening_ports)
        for pod in self._list_allocated_pods():
            for port in host_ports_of(pod["spec"]):
                address = port.get("hostIP", "").replace("0.0.0.0", "")  # noqa: S104 - not bound
                listeners.append((address, port["hostPort"], port.get("protocol", "TCP")))
        return json_response(listeners)

    async def _serve_pods(self, _: Request) -> Response:
        return _pod_list_response(self._list_pods())

    async def _serve_allocated_pods(self, _: Request) -> Response:
        return _pod_list_response(self._list_allocated_pods())

    def _serve_allocated_pod(self, identity: str) -> Response:
        """Respond with a pod and its allocated resources, found by uid or `NAMESPACE/NAME`."""
        for pod in self._list_allocated_pods():
            if identity in (uid_of(pod), "/".join(key_of(pod))):
                return json_response({**pod, "kind": "Pod", "apiVersion": "v1"})
        raise NotFound(f'the node has no pod "{identity}"')

    def _list_allocated_pods(self) -> list[Pod]:
        """Return the admitted pods with the resources that the node has granted them."""
        workers = (worker for worker in self._pods.list_pod_workers() if worker.is_active)
        return [{**worker.allocated_pod, "status": {}} for worker in workers]

    async def _serve_running_pods(self, _: Request) -> Response:
        """Return the pods as the runtime knows them: only their names and running containers."""
        runtime = self._node.runtime
        pods: dict[str, Pod] = {
            sandbox.id: {
                "metadata": {
                    "name": sandbox.name,
                    "namespace": sandbox.namespace,
                    "uid": sandbox.uid,
                },
                "spec": {"containers": []},
                "status": {},
            }
            for sandbox in await runtime.list_sandboxes({})
            if sandbox.is_ready and POD_UID_LABEL in sandbox.labels
        }
        for instance in await runtime.list_containers():
            if instance.state == "running" and instance.sandbox_id in pods:
                image = instance.annotations.get(IMAGE_ANNOTATION, instance.image_id)
                containers = pods[instance.sandbox_id]["spec"]["containers"]
                containers.append({"name": instance.name, "image": image})
        return _pod_list_response(list(pods.values()))

    async def _serve_configz(self, _: Request) -> Response:
        """Serve `/configz`: the agent's settings in the form of a `KubeletConfiguration`."""
        node, options = self._node, self._options
        config: dict[str, Any] = {
            "kind": "KubeletConfiguration",
            "apiVersion": "kubelet.config.k8s.io/v1beta1",
            "address": options.health[0],
            "port": options.health[1],
            "authentication": {"anonymous": {"enabled": False}, "webhook": {"enabled": True}},
            "authorization": {"mode": "Webhook"},
            "allowedUnsafeSysctls": options.unsafe_sysctls,
            "cgroupDriver": (await node.runtime.features()).cgroup_driver,
            "clusterDNS": node.config.cluster_dns,
            "clusterDomain": node.config.networks.cluster_domain,
            "containerRuntimeEndpoint": f"unix://{options.containerd}",
            "failSwapOn": False,
            "maxPods": options.pods_max,
            "memorySwap": {"swapBehavior": "NoSwap"},
            "podLogsDir": options.logs,
            "rotateCertificates": options.has_joined,
            "serverTLSBootstrap": True,
            "shutdownGracePeriod": f"{options.shutdown_grace_period_s:g}s",
            "staticPodPath": options.static_pods,
            "systemReserved": options.reserved.as_resource_list(),
        }
        return json_response({"kubeletconfig": config})


def _metrics_response(page: MetricsPage) -> Response:
    return Response(HTTPStatus.OK, page.encode(), MEDIA_TYPE)


def _pod_list_response(pods: list[Pod]) -> Response:
    return json_response({"kind": "PodList", "apiVersion": "v1", "metadata": {}, "items": pods})
