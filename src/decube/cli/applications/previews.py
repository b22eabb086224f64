"""What a deployment would do: for `decube plan`, and for `decube deploy --dry-run`."""

import sys
from collections.abc import Iterator
from dataclasses import replace
from typing import TYPE_CHECKING

from decube.applications.compose.identity import has_names
from decube.applications.names import RESOURCES, SERVICE_LABEL, WORKLOAD_KINDS, reference_of
from decube.cli.applications.consenting import review
from decube.cli.applications.deploy_options import DeployOptions
from decube.cli.applications.preparation import (
    Preparation,
    find_location,
    objects_of,
    prepare,
    print_warnings,
)
from decube.cli.terminal.output import print_line, print_object
from decube.cli.terminal.table import escape_controls

if TYPE_CHECKING:
    from decube.applications.compose.inputs import Inputs
    from decube.applications.objects import Application
    from decube.cli.kubernetes.options import Session
    from decube.client.kubernetes.resource import Object
    from decube.plans.types import Change


async def changes_of_files(
    session: Session, options: DeployOptions, namespace: str
) -> list[Change]:
    """Return what `decube deploy` would change with these options. Raises `DecubeError`."""
    options = replace(options, variables="local")  # A deployment asks about these changes.
    location = await find_location(session, options, namespace)
    return await plan_changes(await prepare(session, options, namespace, location), session)


async def plan_changes(preparation: Preparation, session: Session) -> list[Change]:
    """Return the changes of a deployment that builds nothing: built images stay as they run."""
    from decube.cli.plans.changes import changes_of_deployment

    application, inputs = preparation.application(session), preparation.inputs
    stored = await application.read(kind for kind in RESOURCES if kind != "Secret")
    running = {
        obj["metadata"]["labels"].get(SERVICE_LABEL): obj["spec"]["template"]["spec"]["containers"]
        for obj in stored.values()
        if obj["kind"] in WORKLOAD_KINDS
    }
    images, warnings = {}, []
    for service in inputs.project.services:
        if "build" in service.model:
            warnings.append(f"{service.path('build')}: a plan does not see changes of the image")
            if service.name in running:
                images[service.key] = running[service.name][0]["image"]
        if has_names(service):
            warnings.append(f"{service.path('user')}: a plan leaves out named users and groups")
    print_warnings(warnings)
    inputs = inputs._replace(images=images, salt=await application.salt())
    objects = await _translate_without_inspection(application, inputs)
    return await changes_of_deployment(application, objects, stored)


async def _translate_without_inspection(application: Application, inputs: Inputs) -> list[Object]:
    """Return the objects of a plan or a dry run, which start no pod to look into an image."""
    from decube.cli.applications.image_sources import with_image_sources
    from decube.cli.applications.image_volumes import with_image_volumes

    inputs = await with_image_sources(application, inputs, stores=False)
    inputs, unknown = await with_image_volumes(application, inputs, objects_of)
    if unknown:
        note = f"only a deployment finds new VOLUMEs in the image of {', '.join(unknown)}"
        print(escape_controls(note), file=sys.stderr)
    return objects_of(inputs)


def _limits_of_a_dry_run(inputs: Inputs) -> Iterator[str]:

    for service in inputs.project.services:
        if "build" in service.model:
            yield f"{service.path('build')}: in a dry run, the image is only a placeholder"
        if has_names(service):
            yield f"{service.path('user')}: a dry run leaves out users and groups that have names"


def print_objects(preparation: Preparation, output: str) -> None:
    """Print the objects, which needs no server."""
    objects, namespace = objects_of(preparation.inputs), preparation.namespace
    print_warnings(_limits_of_a_dry_run(preparation.inputs))
    if output == "name":
        print_line("\n".join(map(reference_of, objects)))
        return
    items: list[Object] = [
        {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}}
    ]
    items += [obj | {"metadata": obj["metadata"] | {"namespace": namespace}} for obj in objects]
    print_object({"apiVersion": "v1", "kind": "List", "items": items}, output)


async def print_changes(preparation: Preparation, session: Session) -> None:
    """Print what would happen to each object, and what needs consent. Raises `DecubeError`."""
    application, inputs = preparation.application(session), preparation.inputs
    print_warnings(_limits_of_a_dry_run(inputs))
    inputs = inputs._replace(salt=await application.salt())
    objects = await _translate_without_inspection(application, inputs)
    consents = await review(application, objects, preparation.origin)
    print_warnings(f"it needs `{consent.flag}` to {consent.action}" for consent in consents)
    changes = dict.fromkeys(map(reference_of, objects), "created")
    if await application.has_namespace():
        # The name of a Secret has the hash of its content, which the role `deploy` cannot read.
        secrets = {f"secret/{metadata['name']}" for metadata in await application.secret_metadata()}
        changes |= dict.fromkeys(secrets & changes.keys(), "unchanged")
        changes |= await application.validate([obj for obj in objects if obj["kind"] != "Secret"])
        deletable = (kind for kind in RESOURCES if kind not in ("Secret", "PersistentVolumeClaim"))
        for reference in await application.read(deletable):
            changes.setdefault(reference, "deleted")
    for reference, change in changes.items():
        print_line(f"{reference} {change} (dry run)")
