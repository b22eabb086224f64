"""`decube dev --demo`: a web application behind a Service, and a job."""

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from decube.cli.dev.cluster import DevCluster
from decube.cli.dev.real_node import NODE_SOCKET
from decube.client.routes import JOBS, KUBERNETES_MOUNT
from decube.kit.errors import AlreadyExists

if TYPE_CHECKING:
    from decube.kube.api import Container, Deployment, Service

IMAGE: Final = "localhost/hello:1"
_NAME: Final = "hello"
_LABELS: Final = {"app": _NAME}
_DEPLOYMENTS: Final = f"{KUBERNETES_MOUNT}/apis/apps/v1/namespaces/default/deployments"
_SERVICES: Final = f"{KUBERNETES_MOUNT}/api/v1/namespaces/default/services"
_CONTAINER: Final[Container] = {
    "name": _NAME,
    "image": IMAGE,
    "env": [{"name": "GREETING", "value": "Hello"}],
    "ports": [{"name": "http", "containerPort": 8080}],
    "readinessProbe": {"tcpSocket": {"port": "http"}, "periodSeconds": 1},
}
_DEPLOYMENT: Final[Deployment] = {
    "apiVersion": "apps/v1",
    "kind": "Deployment",
    "metadata": {"name": _NAME, "labels": _LABELS},
    "spec": {
        "replicas": 2,
        "selector": {"matchLabels": _LABELS},
        "template": {"metadata": {"labels": _LABELS}, "spec": {"containers": [_CONTAINER]}},
    },
}
_SERVICE: Final[Service] = {
    "apiVersion": "v1",
    "kind": "Service",
    "metadata": {"name": _NAME, "labels": _LABELS},
    "spec": {"selector": _LABELS, "ports": [{"port": 80, "targetPort": "http"}]},
}
_JOB: Final = {
    "name": "greet",
    "description": "Greets somebody",
    "command": ["sh", "-c", 'echo "Hello, $name"'],
    "env_vars": {"args": [{"name": "name", "description": "Whom to greet", "default": "world"}]},
}


def install_demo(cluster: DevCluster) -> str:
    """Create what is missing of the demo, and return the URL of its Service.

    A cluster with kept data keeps the user's changes. Raises `DecubeError` and `Interrupted`.
    """
    if cluster.has_real_node:
        from decube.cli.dev.demo_image import build_demo_image
        from decube.cri.image_import import import_image

        asyncio.run(import_image(NODE_SOCKET, build_demo_image(IMAGE)))
    with suppress(AlreadyExists):
        cluster.owner.call("POST", JOBS, body=_JOB)
    service = _find(cluster, _SERVICES) or cluster.owner.call("POST", _SERVICES, body=_SERVICE)
    if _find(cluster, _DEPLOYMENTS) is None:
        cluster.owner.call("POST", _DEPLOYMENTS, body=_DEPLOYMENT)
        cluster.wait_until(lambda: _is_available(cluster), "the demo")
    return f"http://{service['spec']['clusterIP']}"


def _is_available(cluster: DevCluster) -> bool:
    status = (_find(cluster, _DEPLOYMENTS) or {}).get("status", {})
    return bool(status.get("availableReplicas") == _DEPLOYMENT["spec"]["replicas"])


def _find(cluster: DevCluster, collection: str) -> dict[str, Any] | None:
    query = {"fieldSelector": f"metadata.name={_NAME}"}
    return next(iter(cluster.owner.call("GET", collection, query=query)["items"]), None)
