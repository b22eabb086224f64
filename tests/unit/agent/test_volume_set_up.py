"""A pod with many volumes does not wait for the API server once for each."""

import threading
from contextlib import closing
lazy from http.server import BaseHTTPRequestHandler
lazy from pathlib import Path

from tests.support.network.http_server import responding, send

from decube.agent.events import NodeEventRecorder
from decube.agent.references import PodReferencedObjectReader
from decube.agent.volumes.pod_directories import PodDirectoryStore
from decube.agent.volumes.projected_manager import ProjectedVolumeManager
from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.informer import Informer, SharedInformer
from decube.client.kubernetes.kubeconfig import ClientConfig
from decube.client.rest import RestClient
from decube.kit.clock import SystemClock
from decube.kube.kinds import SERVICES

NAMES = ("a", "b", "c")
POD = {
    "metadata": {"namespace": "shop", "name": "web", "uid": "1"},
    "spec": {
        "containers": [{"volumeMounts": [{"name": name} for name in NAMES]}],
        "volumes": [{"name": name, "configMap": {"name": name}} for name in NAMES],
    },
}


async def test_the_config_maps_of_a_pod_are_read_concurrently(tmp_path: Path) -> None:
    all_requested = threading.Barrier(len(NAMES), timeout=20)

    def respond(request: BaseHTTPRequestHandler) -> None:
        all_requested.wait()
        send(request, b'{"data": {"path": "%b"}}' % request.path.encode())

    clock, directories = SystemClock(), PodDirectoryStore(tmp_path)
    with responding(respond) as address:
        destination = RestClient(f"http://{address}", 30).destination
        with closing(KubernetesClient(ClientConfig(destination, "", ""))) as api:
            services = SharedInformer(Informer(api, SERVICES))
            references = PodReferencedObjectReader(api, services, {}, clock)
            events = NodeEventRecorder(api, clock, "one")
            await ProjectedVolumeManager(api, directories, references, events, clock).set_up(POD)
    for name in NAMES:
        assert f"/configmaps/{name}" in (directories.volume_path("1", name) / "path").read_text()
