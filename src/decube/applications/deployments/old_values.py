"""Takes the values of variables out of what releases before 0.10.0 have left for viewers to read.

Their revisions do not say which texts had a variable. So a command moves into a Secret, and an
annotation is dropped, unless the running revision shows the same text. A rollback still works.
"""

from __future__ import annotations

from contextlib import suppress
from copy import deepcopy
from typing import TYPE_CHECKING, Final

from decube.applications import revisions
from decube.applications.compose.labels import OTHER_LABELS_ANNOTATION, is_setting, key_of_label
from decube.applications.compose.values import BACKUP_HOOKS, HiddenValues
from decube.applications.names import (
    SERVICE_LABEL,
    TEMPLATE_ANNOTATION,
    WORKLOAD_KINDS,
    content_hash,
    reference_of,
    selector_of,
)
from decube.client.kubernetes.resource import Resource
from decube.kit.errors import Corrupt, NotFound
from decube.kube.docker.hidden_commands import VARIABLE_PREFIX
from decube.kube.metadata import annotations_of

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.applications.objects import Application
    from decube.applications.projects.trust import TrustedRevisions
    from decube.applications.revisions import Revision
    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.resource import Object

_FIELDS: Final = {
    "command": ("command",),
    "entrypoint": ("args",),
    "healthcheck": ("readinessProbe", "exec"),
    "post_start": ("lifecycle", "postStart"),
    "pre_stop": ("lifecycle", "preStop"),
}
"""The fields of a container, by the keys of `HiddenValues.hide_commands`."""
_REPLICA_SETS: Final = Resource("apps/v1", "replicasets")
_CONTROLLER_REVISIONS: Final = Resource("apps/v1", "controllerrevisions")


async def hide_old_values(
    application: Application,
    admin: KubernetesClient,
    trusted: TrustedRevisions,
    history: Sequence[Revision],
    running: Revision,
) -> None:
    """Rewrite the old ones of `history`, after a deployment. Raises `DecubeError`."""
    old = [revision for revision in history if revision.origin is None]
    if not old or running.origin is None:
        return
    digests, salt = await trusted.find(history), await application.salt()
    for revision in old:
        try:
            revisions.require_intact(revision)
            secrets, objects = _without_values(revision.objects, running.objects, salt)
        except Corrupt, LookupError, TypeError, AttributeError:  # Users can write revisions.
            continue
        if objects == revision.objects:
            continue
        await _delete_old_templates(application, admin, running)
        is_trusted = revision.digest() in digests
        for secret in secrets:  # Never one of the revision, which another user can have forged.
            await application.apply(secret)
        revision.objects = revisions.without_secret_data(secrets + objects)
        if is_trusted:
            await trusted.add(revision)
        await revisions.update(application.api, revision)


def _without_values(
    objects: Sequence[Object], running: Sequence[Object], salt: str
) -> tuple[list[Object], list[Object]]:
    """Return the Secrets that the objects of an old revision newly need, and those objects."""
    public = {_service_of(obj): obj for obj in running if obj["kind"] in WORKLOAD_KINDS}
    result, secrets = deepcopy(list(objects)), []
    for workload in (obj for obj in result if obj["kind"] in WORKLOAD_KINDS):
        secrets += _hide(workload, public.get(_service_of(workload), {}), salt)
    claims = {reference_of(obj): obj for obj in running}
    for claim in (obj for obj in result if obj["kind"] == "PersistentVolumeClaim"):
        _drop_annotations(claim, claims.get(reference_of(claim), {}))
    return secrets, result


def _hide(workload: Object, public: Object, salt: str) -> list[Object]:
    template, shown = workload["spec"]["template"], _at(public, "spec", "template")
    before, annotations = deepcopy(template), annotations_of(template)
    _drop_annotations(workload, public)
    _drop_annotations(template, shown)
    container, other = template["spec"]["containers"][0], _container_of(shown)
    hidden, variables = HiddenValues(container), container.get("env", [])
    if not any(entry["name"].startswith(VARIABLE_PREFIX) for entry in variables):
        for entry in [entry for entry in variables if "value" in entry]:
            variables.remove(entry)
            hidden.add_variable(entry["name"], entry["value"].replace("$$", "$"))
        hidden.hide_commands(
            [key for key, path in _FIELDS.items() if _at(container, *path) != _at(other, *path)]
        )
        changed = [n for n in BACKUP_HOOKS if annotations.get(n) != annotations_of(shown).get(n)]
        hidden.hide_backup_hooks(annotations, list(map(key_of_label, changed)))
    secrets = hidden.create_secrets(_service_of(workload), workload["metadata"]["labels"], salt)
    if template != before:
        digest = content_hash([template, annotations.get(TEMPLATE_ANNOTATION)])
        annotations[TEMPLATE_ANNOTATION] = annotations_of(workload)[TEMPLATE_ANNOTATION] = digest
    return secrets


def _drop_annotations(obj: Object, public: Object) -> None:
    annotations = annotations_of(obj)
    for name, text in list(annotations.items()):
        is_label = name == OTHER_LABELS_ANNOTATION or not is_setting(name)
        if is_label and annotations_of(public).get(name) != text:
            del annotations[name]


async def _delete_old_templates(
    application: Application, admin: KubernetesClient, running: Revision
) -> None:
    """Delete the copies that controllers keep. The role `deploy` could not."""
    current = {annotations_of(obj).get(TEMPLATE_ANNOTATION) for obj in running.objects}
    namespace, query = application.namespace, {"labelSelector": selector_of(application.name)}
    for resource in (_REPLICA_SETS, _CONTROLLER_REVISIONS):
        for obj in (await admin.list(resource, query, namespace))[0]:
            spec = obj.get("spec") or _at(obj, "data", "spec")
            digest = annotations_of(_at(spec, "template")).get(TEMPLATE_ANNOTATION)
            if digest not in current and not spec.get("replicas"):
                with suppress(NotFound):
                    await admin.delete(resource, namespace, obj["metadata"]["name"])


def _at(obj: Object, *path: str) -> Object:
    for field in path:
        obj = obj.get(field) or {}
    return obj


def _container_of(template: Object) -> Object:
    return template["spec"]["containers"][0] if template else {}


def _service_of(workload: Object) -> str:
    return str(workload["metadata"]["labels"][SERVICE_LABEL])
