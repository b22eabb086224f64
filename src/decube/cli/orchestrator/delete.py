"""`decube delete`: deletes objects, and waits until they are gone."""

from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Annotated, Any, Final, Literal

from cyclopts import App, Parameter

from decube.cli.kubernetes.manifests import (
    Definitions,
    Files,
    Recursive,
    read_definitions,
    resolve_manifests,
)
from decube.cli.kubernetes.options import (
    GracePeriod,
    Selector,
    Session,
    Targets,
    WaitingCluster,
    parse_targets,
)
from decube.cli.kubernetes.references import ObjectRef
from decube.cli.options import Output
from decube.cli.orchestrator.job_definitions import BoundJob, bind_jobs
from decube.cli.orchestrator.wait import (
    WaitCondition,
    deletion_condition,
    wait_for_conditions,
)
from decube.cli.other_meanings import add_pointer, pointer_for_resource
from decube.cli.plans.asking import PlanFirst, confirm_deletion
from decube.cli.terminal.confirmation import Yes, confirm, is_interactive
from decube.cli.terminal.errors import report, report_error
from decube.cli.terminal.output import print_line, print_object
from decube.kit.errors import DecubeError, Invalid, NotFound
from decube.kit.text import join_abbreviated

if TYPE_CHECKING:
    from decube.kube.deleted_volumes.types import AffectedClaim

app = App(name="delete", version_flags=[])
_TIMEOUT_S: Final = 600.0
_CLAIMS: Final = "persistentvolumeclaims"
_STORAGE_RESOURCES: Final = (_CLAIMS, "persistentvolumes", "namespaces")
_SHOWN_MAX: Final = 5
_Finder = Callable[[Session], Awaitable[list[ObjectRef]]]


@app.default
def delete(
    *resources: Targets,
    file: Files = (),
    recursive: Recursive = False,
    selector: Selector = "",
    every: Annotated[
        bool, Parameter(name="--all", negative=(), help="All objects of the type.")
    ] = False,
    grace_period: GracePeriod = -1,
    cascade: Annotated[
        Literal["background", "foreground", "orphan"],
        Parameter(help="When dependents, like pods of a deployment, are deleted; orphan: never."),
    ] = "background",
    wait: Annotated[bool, Parameter(help="Wait until the objects are gone.")] = True,
    ignore_not_found: Annotated[
        bool, Parameter(negative=(), help="Succeed if an object does not exist.")
    ] = False,
    plan: PlanFirst = False,
    yes: Yes = False,
    cluster: WaitingCluster = WaitingCluster(),
    output: Output = "table",
) -> int:
    """Delete objects, and wait until they are gone, for at most 10 minutes.

    With --file, the jobs of job files are deleted too, with their secrets.
    On a terminal, it asks before it deletes a bound claim. `decube volumes undelete`
    brings a local volume back for 7 days.

    For example:

        decube delete pod web-1 web-2
        decube delete deploy/web svc/web --no-wait
        decube delete -f manifests/
        decube delete pods -l app=web --yes
    """
    selector = selector.strip()  # a blank one, as from "$A $B", would select everything
    _validate_arguments(resources, is_many=bool(selector) or every, has_files=bool(file))
    definitions = read_definitions(file, recursive=recursive) if file else Definitions([], [])
    objects, jobs = definitions.objects, bind_jobs(definitions, cluster)
    find = partial(_find_objects, objects, resources, selector, cluster.namespace)
    if plan:
        policy = cascade.capitalize()
        confirm_deletion(
            cluster, find, policy, definitions, ignore_not_found=ignore_not_found, yes=yes
        )
    elif not yes:
        which = f" with the labels {selector}" if selector else ""
        action = f"delete all {resources[0]}{which}" if selector or every else ""
        _confirm(cluster, action, find if objects or resources else None, cascade)
    options: dict[str, Any] = {"propagationPolicy": cascade.capitalize()}
    if grace_period >= 0:
        options["gracePeriodSeconds"] = grace_period

    deletion = _Deletion(output, ignore_not_found=ignore_not_found)

    async def work(session: Session) -> None:
        waits = await deletion.delete_objects(session, await find(session), options)
        deletion.delete_jobs(jobs)
        await deletion.finish(session, waits if wait else [], cluster.timeout_s(_TIMEOUT_S))

    if objects or resources:
        cluster.run(work)
    else:
        deletion.delete_jobs(jobs)
        deletion.print_summary()
    return deletion.exit_code


def _confirm(cluster: WaitingCluster, action: str, find: _Finder | None, cascade: str) -> None:
    """Ask about an action if there is one, and on a terminal also about bound claims."""
    if is_interactive() and find is not None:
        action = cluster.run(partial(_action_with_claims, action, find, cascade))
    if action:
        confirm(action, yes=False)


async def _action_with_claims(action: str, find: _Finder, cascade: str, session: Session) -> str:
    """Show the bound claims of a deletion, and return the action to ask about; "" for none."""
    from decube.cli.orchestrator.operations.claim_deletions import show_affected_claims

    refs = await find(session)
    claims = await _read_affected_claims(session, refs, cascade)
    if claims is None and any(ref.kind.plural in _STORAGE_RESOURCES for ref in refs):
        included = "any data in volumes"
    elif claims:
        included = show_affected_claims(claims)
    else:
        return action
    names = join_abbreviated([ref.reference for ref in refs], _SHOWN_MAX)
    return f"{action or f'delete {names}'}, including {included}"


async def _read_affected_claims(
    session: Session, refs: Sequence[ObjectRef], cascade: str
) -> list[AffectedClaim] | None:
    """Return the bound claims that go with some objects; None if the server cannot tell."""

    def may_take_claims(ref: ObjectRef) -> bool:
        group, plural = ref.kind.group, ref.kind.plural
        is_custom = "." in group and not group.endswith(".k8s.io")
        may_own = cascade != "orphan" and (is_custom or plural == "statefulsets")
        return may_own or plural in (*_STORAGE_RESOURCES, "helmcharts", "customresourcedefinitions")

    if not (refs := list(filter(may_take_claims, refs))):
        return []
    from decube.cli.orchestrator.operations.claim_deletions import read_affected_claims
    from decube.kube.deleted_volumes.types import DeletionTarget

    targets = (DeletionTarget(r.kind.plural, r.name, r.kind.group, r.namespace) for r in refs)
    return await read_affected_claims(session, targets)


async def _find_objects(
    objects: Sequence[tuple[str, dict[str, Any]]],
    resources: Sequence[str],
    selector: str,
    explicit_namespace: str,
    session: Session,
) -> list[ObjectRef]:
    kinds = await session.kinds()
    refs = [
        ObjectRef(manifest.kind, manifest.namespace, manifest.name)
        for manifest in resolve_manifests(kinds, objects, explicit_namespace, session.namespace)
    ]
    for target in parse_targets(kinds, resources) if resources else ():
        namespace, names = await session.resolve(target, selector)
        refs += [ObjectRef(target.kind, namespace, name) for name in names]
    return refs


class _Deletion:
    """Deletes objects and jobs, and prints the results. A failure does not stop the others."""

    def __init__(self, output: str, *, ignore_not_found: bool) -> None:
        self.exit_code = 0
        self._output = output
        self._ignore_not_found = ignore_not_found
        self._deleted: list[str] = []
        self._marked: list[ObjectRef] = []
        """The claims and volumes that stay while they are in use."""

    async def delete_objects(
        self, session: Session, refs: Sequence[ObjectRef], options: dict[str, Any]
    ) -> list[WaitCondition]:
        """Delete objects, and return the conditions under which they are gone."""
        if not refs and self._output in ("table", "name"):
            report("there is nothing to delete")
        waits = []
        claims = await _read_affected_claims(session, refs, options["propagationPolicy"].lower())
        pods = {(claim.namespace, claim.name): claim.pods for claim in claims or ()}
        for ref in refs:
            path = ref.kind.resource.path(ref.namespace, ref.name)
            try:
                response = await session.api.call("DELETE", path, options)
            except DecubeError as error:
                self._record_failure(add_pointer(error, pointer_for_resource(ref.kind.plural)))
                continue
            user = ""
            # Any other response means that the object is gone already.
            if (metadata := response.get("metadata", {})).get("deletionTimestamp"):
                waits.append(WaitCondition(ref, deletion_condition(metadata["uid"])))
                users = None if claims is None else pods.get((ref.namespace, ref.name), [])
                user = _user_of_storage(ref, response, users)
            if user:
                self._marked.append(ref)
                report(f"{ref.reference} is marked for deletion, and stays while {user} uses it")
            else:
                self._record_success(ref.reference)
        has_only_volumes = all(ref.kind.plural == "persistentvolumes" for ref in refs)
        if claims and not self.exit_code and not has_only_volumes:
            from decube.cli.orchestrator.operations.claim_deletions import show_how_to_undelete

            show_how_to_undelete(claims)
        return waits

    async def finish(self, session: Session, waits: list[WaitCondition], timeout_s: float) -> None:
        """Wait for deleted objects, report those that were only marked, and print the summary."""
        try:
            if waits:
                async for ref in wait_for_conditions(session, waits, "gone", timeout_s):
                    if ref in self._marked:
                        self._marked.remove(ref)
                        self._record_success(ref.reference)
        finally:
            self.print_summary()

    def delete_jobs(self, jobs: Sequence[BoundJob]) -> None:
        """Delete jobs."""
        deleted = []
        for job in jobs:
            try:
                job.delete()
            except DecubeError as error:
                self._record_failure(error)
            else:
                self._record_success(job.reference)
                deleted.append(job.source.name)
        if deleted:
            from decube.cli.jobs.definitions import warn_about_users_of_deleted_jobs

            warn_about_users_of_deleted_jobs(jobs[0].client, deleted)

    def print_summary(self) -> None:
        """Print what is only marked, and for JSON or YAML also all deleted names."""
        marked = [ref.reference for ref in self._marked]
        if self._output in ("json", "yaml"):
            result = {"deleted": self._deleted} | ({"marked": marked} if marked else {})
            print_object(result, self._output)
            return
        for reference in marked:
            print_line(reference + " marked for deletion" * (self._output == "table"))

    def _record_success(self, reference: str) -> None:
        self._deleted.append(reference)
        if self._output in ("table", "name"):
            print_line(reference + " deleted" * (self._output == "table"))

    def _record_failure(self, error: DecubeError) -> None:
        if not (self._ignore_not_found and isinstance(error, NotFound)):
            code = report_error(error)
            self.exit_code = self.exit_code or code


def _user_of_storage(ref: ObjectRef, obj: dict[str, Any], pods: list[str] | None) -> str:
    """Return what keeps a terminating claim or volume, or "". `pods` is None if unknown."""
    if ref.kind.plural == _CLAIMS and pods is None:
        return "a pod"
    if ref.kind.plural == _CLAIMS and pods:
        return f"pod {join_abbreviated(pods, _SHOWN_MAX, ' or ')}"
    if ref.kind.plural == "persistentvolumes" and obj.get("status", {}).get("phase") == "Bound":
        return "the claim {namespace}/{name}".format_map(obj["spec"]["claimRef"])
    return ""


def _validate_arguments(resources: Sequence[str], *, is_many: bool, has_files: bool) -> None:
    if has_files and (resources or is_many):
        raise Invalid("give either --file or resources", field="file")
    if has_files:
        return
    if not resources:
        raise Invalid("name what to delete, like pod/web, or give --file")
    has_names = len(resources) > 1 or "/" in resources[0]
    if is_many and has_names:
        raise Invalid("give either names, or --selector or --all")
    if not is_many and not has_names:
        raise Invalid(
            f"name at least one of the {resources[0]}", hint="--all deletes all of the namespace"
        )
