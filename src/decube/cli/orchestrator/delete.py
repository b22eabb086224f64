"""`decube delete`: deletes objects, and waits until they are gone."""

from collections.abc import Sequence
from functools import partial
from typing import Annotated, Any, Final, Literal

from cyclopts import App, Parameter

from decube.cli.options import Output
from decube.cli.orchestrator.job_definitions import BoundJob, bind_jobs
from decube.cli.orchestrator.manifests import (
    Definitions,
    Files,
    Recursive,
    read_definitions,
    resolve_manifests,
)
from decube.cli.orchestrator.options import (
    GracePeriod,
    Selector,
    Session,
    Targets,
    WaitingCluster,
    parse_targets,
)
from decube.cli.orchestrator.plans.asking import PlanFirst, confirm_deletion
from decube.cli.orchestrator.wait import (
    ObjectRef,
    WaitCondition,
    deletion_condition,
    wait_for_conditions,
)
from decube.cli.other_meanings import add_pointer, pointer_for_resource
from decube.cli.terminal.confirmation import Yes, confirm
from decube.cli.terminal.errors import report, report_error
from decube.cli.terminal.output import print_line, print_object
from decube.kit.errors import DecubeError, Invalid, NotFound

app = App(name="delete", version_flags=[])
_TIMEOUT_S: Final = 600.0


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
        from decube.cli.orchestrator.plans.changes import warn_about_jobs

        warn_about_jobs(definitions)
        policy = cascade.capitalize()
        confirm_deletion(cluster, find, policy, ignore_not_found=ignore_not_found, yes=yes)
    elif selector or every:
        which = f" with the labels {selector}" if selector else ""
        confirm(f"delete all {resources[0]}{which}", yes=yes)
    options: dict[str, Any] = {"propagationPolicy": cascade.capitalize()}
    if grace_period >= 0:
        options["gracePeriodSeconds"] = grace_period

    deletion = _Deletion(output, ignore_not_found=ignore_not_found)

    async def work(session: Session) -> None:
        waits = await deletion.delete_objects(session, await find(session), options)
        deletion.delete_jobs_and_print(jobs)
        if wait:
            timeout_s = cluster.timeout_s(_TIMEOUT_S)
            async for _ in wait_for_conditions(session, waits, "gone", timeout_s):
                pass

    if objects or resources:
        cluster.run(work)
    else:
        deletion.delete_jobs_and_print(jobs)
    return deletion.exit_code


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

    async def delete_objects(
        self, session: Session, refs: Sequence[ObjectRef], options: dict[str, Any]
    ) -> list[WaitCondition]:
        """Delete objects, and return the conditions under which they are gone."""
        if not refs and self._output in ("table", "name"):
            report("there is nothing to delete")
        waits = []
        for ref in refs:
            path = ref.kind.resource.path(ref.namespace, ref.name)
            try:
                response = await session.api.call("DELETE", path, options)
            except DecubeError as error:
                self._record_failure(add_pointer(error, pointer_for_resource(ref.kind.plural)))
                continue
            self._record_success(ref.reference)
            # Any other response means that the object is gone already.
            if (metadata := response.get("metadata", {})).get("deletionTimestamp"):
                waits.append(WaitCondition(ref, deletion_condition(metadata["uid"])))
        return waits

    def delete_jobs_and_print(self, jobs: Sequence[BoundJob]) -> None:
        """Delete jobs, and then print all deleted names if the output is JSON or YAML."""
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
        if self._output in ("json", "yaml"):
            print_object({"deleted": self._deleted}, self._output)

    def _record_success(self, reference: str) -> None:
        self._deleted.append(reference)
        if self._output in ("table", "name"):
            print_line(reference + " deleted" * (self._output == "table"))

    def _record_failure(self, error: DecubeError) -> None:
        if not (self._ignore_not_found and isinstance(error, NotFound)):
            code = report_error(error)
            self.exit_code = self.exit_code or code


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
