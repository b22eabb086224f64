"""Builds the images of a project's services, and stores them in the cluster."""

import tempfile
from pathlib import Path
from typing import TYPE_CHECKING

from decube.cli.applications.display import print_progress
from decube.cli.terminal.output import format_size
from decube.images.builders import Build, find_builder
from decube.images.push import build_image
from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from decube.applications.compose.project import Project, Service
    from decube.applications.objects import Application


def check_builds(project: Project) -> None:
    """Fail before the first write if an image cannot be built. Raises `DecubeError`."""
    services = [service for service in project.services if "build" in service.model]
    for service in services:
        build = service.model["build"]
        if not Path(build["context"]).is_dir():
            key = service.path("build.context")
            raise Invalid(f"{key}: {build['context']} is not a directory of this machine")
        if len(build.get("platforms") or ()) > 1:
            raise Invalid(f"{service.path('build.platforms')}: name only one")
    if services:
        find_builder()


async def build_images(application: Application, project: Project) -> dict[str, str]:
    """Return the references of the built images, by service. Raises `DecubeError`."""
    images = {
        service.key: await _build(application, service)
        for service in project.services
        if "build" in service.model
    }
    # As with Docker, a service can use the image that another one builds.
    by_name = {
        service.model.get("image", f"{project.model['name']}-{service.key}"): images[service.key]
        for service in project.services
        if service.key in images
    }
    users = (service for service in project.services if service.model.get("image") in by_name)
    return {service.key: by_name[service.model["image"]] for service in users} | images


async def _build(application: Application, service: Service) -> str:
    model = service.model["build"]
    print_progress(f"{service.name}: building")
    with tempfile.TemporaryDirectory(prefix="decube-build-") as directory:
        # The loader fills in this name, but the builder would also find a Containerfile.
        named = model.get("dockerfile", "Dockerfile")
        dockerfile = None if named == "Dockerfile" else Path(named)
        if inline := model.get("dockerfile_inline"):
            dockerfile = Path(directory, "Dockerfile")
            dockerfile.write_text(inline, encoding="utf-8")
        build = Build(
            Path(model["context"]),
            dockerfile,
            {name: value for name, value in model.get("args", {}).items() if value is not None},
            model.get("target", ""),
            next(iter(model.get("platforms") or ()), service.model.get("platform", "")),
        )
        name = f"{application.name}-{service.name}"
        image = await build_image(application.api, application.namespace, name, build)
    sent = f"{image.layers_sent} of {image.layers} layers, {format_size(image.bytes_sent)}"
    print_progress(f"{service.name}: sent {sent}")
    return image.reference
