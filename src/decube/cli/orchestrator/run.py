"""`decube run`: creates a Pod or Deployment from an image, and optionally its Service."""

import re
import sys
from typing import TYPE_CHECKING, Annotated, Final

from cyclopts import App, Parameter

from decube.cli.kubernetes.manifests import FIELD_MANAGER
from decube.cli.kubernetes.options import Cluster, Session
from decube.cli.options import Output
from decube.cli.parsing.values import ALLOW_EMPTY
from decube.cli.terminal.output import print_line, print_object
from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from decube.kube.api import Container, Deployment, EnvVar, Pod, Service

app = App(name="run", version_flags=[])
_NAME_MAX: Final = 63


@app.default
def run(
    image: Annotated[str, Parameter(help="The image, like nginx:1.29; with --image, the name.")],
    /,
    *command: Annotated[
        str,
        Parameter(help="Arguments of the container, after --.", allow_leading_hyphen=True),
        ALLOW_EMPTY,
    ],
    name: Annotated[str, Parameter(help="The name; by default that of the image.")] = "",
    image_option: Annotated[
        str, Parameter(name="--image", help="The image, as in `kubectl run NAME --image IMAGE`.")
    ] = "",
    replicas: Annotated[
        int | None, Parameter(help="Run this number of pods as a deployment, which replaces them.")
    ] = None,
    env: Annotated[
        tuple[str, ...], Parameter(name=["--env", "-e"], negative=(), help="KEY=VALUE.")
    ] = (),
    port: Annotated[int | None, Parameter(help="The port on which the container listens.")] = None,
    expose: Annotated[
        bool, Parameter(help="Also create a Service of the same name for --port.", negative=())
    ] = False,
    cluster: Cluster = Cluster(),
    output: Output = "table",
) -> None:
    """Run an image in a pod, or in several with --replicas.

    Write the container's options after --.

    To run a published job on an executor, use `decube jobs run`.

    For example:

        decube run nginx
        decube run nginx --name web --replicas 3 --port 80 --expose
        decube run web --image nginx
        decube run busybox -e DAY=monday -- sh -c 'echo $DAY'
    """
    if image_option and name:
        raise Invalid("with --image, the first argument is the name: leave --name out")
    if image_option:
        name, image = image, image_option
    if expose and port is None:
        raise Invalid("--expose needs --port", field="port")
    app_name = name or _name_from_image(image)
    container: Container = {"name": app_name, "image": image}
    if command:
        container["args"] = list(command)
    if env:
        container["env"] = [_parse_env_option(variable) for variable in env]
    if port is not None:
        container["ports"] = [{"containerPort": port}]
    objects: dict[str, object] = (
        {"pods": _build_pod(app_name, container)}
        if replicas is None
        else {"deployments.apps": _build_deployment(app_name, container, replicas)}
    )
    if expose and port is not None:
        objects["services"] = _build_service(app_name, port)
    cluster.run(lambda session: _create_objects(session, app_name, objects, output))


async def _create_objects(
    session: Session, name: str, objects: dict[str, object], output: Output
) -> None:
    """Create and print the object of each resource. Several are all validated first."""
    kinds = await session.kinds()
    requests = []
    for resource, obj in objects.items():
        kind = kinds.named(resource)[0]
        path = f"{kind.resource.path(session.namespace)}?fieldManager={FIELD_MANAGER}"
        if len(objects) > 1:
            await session.api.call("POST", f"{path}&dryRun=All", obj)
        requests.append((kind.reference(name), path, obj))
    created = [await session.api.call("POST", path, obj) for _, path, obj in requests]
    if output in ("json", "yaml"):
        listing = {"apiVersion": "v1", "kind": "List", "items": created}
        print_object(listing if len(created) > 1 else created[0], output)
        return
    for (reference, _, _), stored in zip(requests, created, strict=True):
        address = f" at {stored['spec']['clusterIP']}" if stored["kind"] == "Service" else ""
        print_line(f"{reference} created{address}" if output == "table" else reference)
    if output == "table" and sys.stdout.isatty():
        print_line(f"`decube describe {requests[0][0]}` shows how it starts")


def _name_from_image(image: str) -> str:
    """Derive an object name from an image: `web` from `example.org/team/web:1@sha256:...`."""
    last = image.partition("@")[0].rpartition("/")[2].partition(":")[0]
    name = re.sub(r"[^a-z0-9]+", "-", last.lower()).strip("-")[:_NAME_MAX].rstrip("-")
    if not name:
        raise Invalid(f'"{image}" is not the name of an image', field="image")
    return name


def _parse_env_option(text: str) -> EnvVar:
    key, equals, value = text.partition("=")
    if not equals or not key:
        raise Invalid(f'--env "{text}" is not KEY=VALUE', field="env")
    return {"name": key, "value": value}


def _build_pod(name: str, container: Container) -> Pod:
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "labels": {"app": name}},
        "spec": {"containers": [container]},
    }


def _build_deployment(name: str, container: Container, replicas: int) -> Deployment:
    labels = {"app": name}
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": name, "labels": labels},
        "spec": {
            "replicas": replicas,
            "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": {"containers": [container]}},
        },
    }


def _build_service(name: str, port: int) -> Service:
    labels = {"app": name}
    return {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": name, "labels": labels},
        "spec": {"selector": labels, "ports": [{"port": port}]},
    }
