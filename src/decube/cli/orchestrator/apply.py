"""`decube apply`: server-side apply of manifests, and the same for jobs."""

from collections.abc import AsyncIterator, Sequence
from contextlib import suppress
from itertools import zip_longest
from typing import TYPE_CHECKING, Annotated, Final, NamedTuple, cast
from urllib.parse import urlencode

from cyclopts import App, Parameter

from decube.cli.kubernetes.manifests import (
    FIELD_MANAGER,
    Files,
    Manifest,
    Recursive,
    read_definitions,
    resolve_manifests,
)
from decube.cli.kubernetes.options import Cluster, Session
from decube.cli.options import Output
from decube.cli.orchestrator.job_definitions import (
    bind_jobs,
    definition_of,
)
from decube.cli.plans.asking import PlanFirst, confirm_apply
from decube.cli.terminal.confirmation import Yes
from decube.cli.terminal.errors import report, report_error
from decube.cli.terminal.output import print_line, print_list
from decube.client.kubernetes.errors import ObjectMistyped
from decube.kit.errors import Conflict, DecubeError, Invalid, NotFound, Unavailable

if TYPE_CHECKING:
    from asyncio import Future

    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.resource import Object

app = App(name="apply", version_flags=[])
_APPLY_PATCH: Final = "application/apply-patch+yaml"
_ESTABLISHED_S_MAX: Final = 10
_POLL_S: Final = 0.05
_CONDITIONAL_APPLIES_MAX: Final = 5
DryRun = Annotated[
    bool, Parameter(negative=(), help="The server checks everything, and changes nothing.")
]


@app.default
def apply(  # noqa: C901 - one branch for each option
    *,
    file: Files = (),
    recursive: Recursive = False,
    force_conflicts: Annotated[
        bool, Parameter(negative=(), help="Change fields that another program manages.")
    ] = False,
    dry_run: DryRun = False,
    plan: PlanFirst = False,
    yes: Yes = False,
    cluster: Cluster = Cluster(),
    output: Output = "table",
) -> int:
    """Create the objects and jobs of files, or change them to match.

    Files contain Kubernetes manifests, jobs as for `decube jobs create`, or both.
    In an object, fields that the files never had stay as they are; a job is
    replaced as a whole. A rejected object or job does not stop the others.
    If there are objects but no Kubernetes API, the jobs are not applied either.
    A job without `namespace` is global, unless its `service_account` has none
    either: then it goes to the namespace of the objects. With --namespace, a
    global job must have `namespace: ""`.

    For example:

        decube apply -f web.yaml
        decube apply -f web.yaml --plan
        decube apply -f manifests/ -R --dry-run
        sed s/old/new/ web.yaml | decube apply -f -
    """
    definitions = read_definitions(file, recursive=recursive)
    objects, jobs = definitions.objects, bind_jobs(definitions, cluster)
    if plan:
        confirm_apply(cluster, definitions, force=force_conflicts, yes=yes or dry_run)
    codes: list[int] = []
    applied: list[Object] = []

    def record(reference: str, result: str, obj: Object) -> None:
        applied.append({"result": result, "object": obj})
        if output in ("table", "name"):
            suffix = "" if output == "name" else f" {result}" + " (dry run)" * dry_run
            print_line(reference + suffix)

    async def work(session: Session) -> None:
        kinds = await session.kinds()
        manifests = resolve_manifests(kinds, objects, cluster.namespace, session.namespace)
        send = dry_run_concurrently if dry_run else _apply_in_order
        async for manifest, call in send(session.api, manifests, force=force_conflicts):
            try:
                current, obj = versions_with_warning(manifest, call.result())
            except DecubeError as error:
                codes.append(report_error(error_with_manifest_source(error, manifest)))
                continue
            record(manifest.reference, describe_apply_result(current, obj), obj)

    if objects:
        cluster.run(work)
    for job in jobs:
        try:
            old, new = job.apply(dry_run=dry_run)
        except DecubeError as error:
            codes.append(report_error(error))
            continue
        record(job.reference, _describe_job_result(old, new), new)
    if output in ("json", "yaml"):
        print_list("applied", applied, output)
    return codes[0] if codes else 0


async def get_or_none(api: KubernetesClient, path: str) -> Object | None:
    """GET an object; return None if it does not exist."""
    try:
        return cast("Object", await api.call("GET", path))
    except NotFound:
        return None


class ApplyResult(NamedTuple):
    """An object before and after an apply."""

    old: Object | None
    new: Object
    keeps_changing: bool = False


def versions_with_warning(manifest: Manifest, result: ApplyResult) -> tuple[Object | None, Object]:
    """Return the old and the new object, and warn if other writes may be between them."""
    if result.keeps_changing:
        report(f"warning: {manifest.reference} keeps changing: the result may show other writes")
    return result.old, result.new


def dry_run_concurrently(
    api: KubernetesClient, manifests: Sequence[Manifest], *, force: bool
) -> AsyncIterator[tuple[Manifest, Future[ApplyResult]]]:
    """Yield each manifest, in order, with its finished dry run."""
    from decube.kit.tasks import map_in_batches

    return map_in_batches(
        manifests, lambda manifest: read_and_apply(api, manifest, force=force, dry_run=True)
    )


async def _apply_in_order(
    api: KubernetesClient, manifests: Sequence[Manifest], *, force: bool
) -> AsyncIterator[tuple[Manifest, Future[ApplyResult]]]:
    """Yield each manifest with its finished apply, during which the next object is read."""
    import asyncio

    read = None
    for manifest, following in zip_longest(manifests, manifests[1:]):
        write = asyncio.create_task(
            read_and_apply(api, manifest, force=force, dry_run=False, early_read=read)
        )
        read = None
        if following is not None and not _may_affect(manifest, following):
            read = asyncio.create_task(get_or_none(api, following.path))
        await asyncio.gather(*filter(None, (write, read)), return_exceptions=True)
        yield manifest, write


def _may_affect(written: Manifest, other: Manifest) -> bool:
    """Return whether a write may change another object, as those of Namespaces and CRDs do."""
    is_same = (written.kind.name, written.name) == (other.kind.name, other.name)
    return is_same or not written.kind.is_namespaced


async def read_and_apply(
    api: KubernetesClient,
    manifest: Manifest,
    *,
    force: bool,
    dry_run: bool,
    early_read: Future[Object | None] | None = None,
) -> ApplyResult:
    """Return an object before and after an apply.

    As in `kubectl diff`, the apply requires the version that was read, so that no other write is
    taken for its effect. The last attempt is unconditional.
    """
    if early_read is None or early_read.exception():  # The last write may have granted access.
        current = await get_or_none(api, manifest.path)
    else:
        current = early_read.result()
    keeps_changing = False
    for _ in range(_CONDITIONAL_APPLIES_MAX):
        # The server would store the condition in the annotation of `kubectl apply`.
        if current is None or (
            not dry_run and any(map(_has_last_applied, (current, manifest.obj)))
        ):
            break
        version = _resource_version(current)
        metadata = {"resourceVersion": version, **manifest.obj["metadata"]}
        conditional = manifest._replace(obj={**manifest.obj, "metadata": metadata})
        with suppress(Conflict):
            new = await apply_manifest(api, conditional, force=force, dry_run=dry_run)
            return ApplyResult(current, new)
        current = await get_or_none(api, manifest.path)
        if _resource_version(current) == version:
            break  # the conflict has another cause, which the last attempt raises
    else:
        keeps_changing = True
    new = await apply_manifest(api, manifest, force=force, dry_run=dry_run)
    return ApplyResult(current, new, keeps_changing)


def _has_last_applied(obj: Object) -> bool:
    from decube.kube.metadata import LAST_APPLIED_ANNOTATION

    annotations = obj["metadata"].get("annotations")
    return isinstance(annotations, dict) and LAST_APPLIED_ANNOTATION in annotations


def _resource_version(obj: Object | None) -> str:
    return str(obj["metadata"].get("resourceVersion", "")) if obj else ""


async def apply_manifest(
    api: KubernetesClient, manifest: Manifest, *, force: bool, dry_run: bool
) -> Object:
    """Apply one manifest with server-side apply, and return the resulting object."""
    from decube.plans.manifests import without_string_data

    obj = without_string_data(manifest.obj) if manifest.is_secret else manifest.obj
    if manifest.crd is not None:
        if dry_run:
            return obj  # The server cannot validate a kind that it does not serve.
        await _wait_until_established(api, manifest.crd)
    query = {
        "fieldManager": FIELD_MANAGER,
        "fieldValidation": "Strict",
        "force": str(force).lower(),
    }
    if dry_run:
        query["dryRun"] = "All"
    path = f"{manifest.path}?{urlencode(query)}"

    async def patch(sent: Object) -> Object:
        return cast("Object", await api.call("PATCH", path, sent, media_type=_APPLY_PATCH))

    try:
        if obj is not manifest.obj:
            with suppress(Conflict):  # Unlike `data`, `stringData` replaces the values of others.
                return await patch(obj)
        return await patch(manifest.obj)
    except NotFound as error:
        if dry_run and manifest.follows_its_namespace and _is_namespace_missing(error):
            return obj  # Nor an object in a namespace that the dry run has not created.
        raise


def _is_namespace_missing(error: DecubeError) -> bool:
    return isinstance(error, NotFound) and error.details.get("resource") == "namespaces"


async def _wait_until_established(api: KubernetesClient, crd: Manifest) -> None:
    """Wait until the server serves a CRD. Raises `NotFound` if it was rejected."""
    import asyncio

    from decube.kube.conditions import is_condition_true

    for _ in range(round(_ESTABLISHED_S_MAX / _POLL_S)):
        status = (await api.call("GET", crd.path)).get("status", {})
        if is_condition_true(status.get("conditions"), "Established"):
            return
        await asyncio.sleep(_POLL_S)
    raise Unavailable(
        f"its definition is not established after {_ESTABLISHED_S_MAX} s",
        hint=f"`decube get crd {crd.name} -o yaml` shows its conditions",
    )


def describe_apply_result(old: Object | None, new: Object) -> str:
    """Return `created`, `configured` or `unchanged`. New owners of fields are no change."""
    from decube.plans.manifests import comparable_json

    if old is None:
        return "created"
    return "unchanged" if comparable_json(old) == comparable_json(new) else "configured"


def _describe_job_result(old: Object | None, new: Object) -> str:
    if old is None:
        return "created"
    return "unchanged" if definition_of(old) == definition_of(new) else "configured"


def error_with_manifest_source(error: DecubeError, manifest: Manifest) -> DecubeError:
    """Prefix an error with the manifest's file and name, and add a hint."""
    # Kubernetes reports an unknown field or a wrong type as an internal error.
    if isinstance(error, ObjectMistyped):
        error = Invalid(error.message.partition("): ")[2])
    if isinstance(error, Conflict) and error.details.get("reason") == "FieldManagerConflict":
        error.details = {"hint": "--force-conflicts changes these fields anyway"}
    if _is_namespace_missing(error):
        error.details = {"hint": "create the namespace first, or apply a file that has it"}
    error.message = f"{manifest.source}: {manifest.reference}: {error.message}"
    return error
