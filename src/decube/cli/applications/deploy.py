"""`decube deploy`: runs a Compose project, or a directory with a Dockerfile, in the cluster."""

from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

from cyclopts import App, Parameter

from decube.cli.applications.consenting import Allow, obtain_consents, review
from decube.cli.applications.deploy_options import DeployOptions
from decube.cli.applications.domain_setup import Requirement, SetupOptions, find_missing, set_up
from decube.cli.kubernetes.options import Session, WaitingCluster
from decube.cli.options import Output
from decube.cli.plans.asking import PlanFirst, confirm_plan
from decube.cli.terminal.confirmation import Yes
from decube.kit.errors import DecubeError, Invalid, Unavailable

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.applications.compose.inputs import Inputs
    from decube.applications.consents import Consent
    from decube.applications.deployments.types import Sources
    from decube.applications.objects import Application
    from decube.applications.variables.types import VariableChanges
    from decube.cli.applications.preparation import Preparation

app = App(name="deploy", version_flags=[])
TIMEOUT_S: Final = 600.0


@app.default
def deploy(
    *,
    options: DeployOptions = DeployOptions(),
    setup: SetupOptions = SetupOptions(),
    dry_run: Annotated[
        bool,
        Parameter(
            negative=(), help="Show the changes; with -o yaml the objects, without a server."
        ),
    ] = False,
    plan: PlanFirst = False,
    allow: Allow = (),
    yes: Yes = False,
    cluster: WaitingCluster = WaitingCluster(),
    output: Output = "table",
) -> None:
    """Run the Compose file or the Dockerfile of this directory in the cluster.

    It builds the images, starts the services in order, and waits up to 10
    minutes for them. If one fails, the previous version keeps running, or starts
    again if it has a volume. Then it waits up to 2 minutes until the domains have
    their certificates. The namespace is the application's name unless you give
    one. Later deployments keep it, and the files, profiles and domains. It asks
    before it removes a service, publishes a port, drops HTTPS or replaces another
    project. Volumes are never deleted. See `decube manual compose`.

    For example:

        decube deploy --domain shop.example.com
        decube deploy --domain shop.example.com --enable-ingress --agree-tos
        decube deploy -f compose.yaml -f production.yaml --profile workers
        decube deploy --environment staging --domain staging.example.com
        decube deploy --allow remove-service
        decube deploy --plan
        decube deploy --dry-run -o yaml
    """
    from decube.cli.applications import previews
    from decube.cli.applications.preparation import prepare_without_server

    options.validate()
    if options.no_wait and (setup.enable_ingress or setup.agree_tos):
        raise Invalid("--no-wait cannot set up the cluster: leave it out once", field="no-wait")
    is_printed = dry_run and output != "table"
    if is_printed:
        preparation = prepare_without_server(options, cluster.namespace)
    else:
        preparation = _prepare(options, cluster)
    if plan:
        confirm_plan(cluster, partial(previews.plan_changes, preparation), yes=yes or dry_run)
    if is_printed:
        previews.print_objects(preparation, output)
    elif dry_run:
        cluster.run(partial(previews.print_changes, preparation))
    else:
        consents, missing = _check(preparation, options, cluster)
        allowed = obtain_consents(consents, allow, yes=yes)
        if missing:
            set_up(missing, setup, cluster)
        cluster.run(partial(_Deployment(preparation, options, cluster, allowed).run, output=output))


def _prepare(options: DeployOptions, cluster: WaitingCluster) -> Preparation:
    from decube.applications.compose.loader_process import MissingVariables
    from decube.cli.applications.preparation import find_location, prepare, prepare_without_server

    namespace = cluster.namespace
    try:
        location = cluster.run(lambda session: find_location(session, options, namespace))
    except Unavailable:
        with suppress(MissingVariables):  # The other errors of a file need no server.
            prepare_without_server(options, namespace)
        raise
    return cluster.run(lambda session: prepare(session, options, namespace, location))


def _check(
    preparation: Preparation, options: DeployOptions, cluster: WaitingCluster
) -> tuple[Sequence[Consent], list[Requirement]]:
    """Return what needs the user's consent, and what the cluster lacks for the domains."""
    from decube.applications.revisions import read_revisions, require_unlocked
    from decube.cli.applications.builds import check_builds
    from decube.cli.applications.preparation import objects_of

    async def work(session: Session) -> tuple[Sequence[Consent], list[Requirement]]:
        application, objects = preparation.application(session), objects_of(preparation.inputs)
        require_unlocked(await read_revisions(session.api, application.namespace, application.name))
        consents = await review(application, objects, preparation.origin)
        return consents, [] if options.no_wait else await find_missing(session.api, objects)

    check_builds(preparation.inputs.project)
    return cluster.run(work)


@dataclass(frozen=True)
class _Deployment:
    preparation: Preparation
    options: DeployOptions
    cluster: WaitingCluster
    consents: tuple[str, ...]

    async def run(self, session: Session, output: str) -> None:
        from decube.applications.compose.databases.translation import claims_of_databases
        from decube.applications.objects import own_claims
        from decube.cli.applications.builds import build_images
        from decube.cli.applications.display import print_result
        from decube.cli.applications.domain_wait import WAIT_S, wait_for_domains
        from decube.cli.applications.first_check import ensure_accepted
        from decube.cli.applications.image_sources import with_image_sources
        from decube.cli.applications.image_volumes import with_image_volumes
        from decube.cli.applications.preparation import objects_of
        from decube.cli.applications.variables import changes_to_store
        from decube.cli.orchestrator.operations.api import warn_about_backups

        application = self.preparation.application(session)
        sources = self._read_sources()  # before the build, during which files can change
        await ensure_accepted(application, self.preparation, self.consents)
        images = await build_images(application, self.preparation.inputs.project)
        inputs = self.preparation.inputs._replace(images=images, salt=await application.salt())
        inputs = await with_image_sources(application, inputs, stores=True)
        inputs = await self._inspect_images(application, inputs)
        new_claims = own_claims(objects_of(inputs)) - set(inputs.stored_claims or ())
        new_claims -= claims_of_databases(objects_of(inputs), inputs.stored_claims or ())
        await _warn_about_deleted(session, application.namespace, new_claims)
        variables = changes_to_store(inputs.project)
        number = await self._run_revision(application, inputs, sources, variables)
        # The new pods report the VOLUMEs of an image that no node could inspect before.
        reported, _ = await with_image_volumes(application, inputs, objects_of)
        if (claims := own_claims(objects_of(reported))) - own_claims(objects_of(inputs)):
            number = await self._run_revision(application, reported._replace(logins={}), sources)
        if not self.options.no_wait:
            result = f"revision {number} of {application.name} is running"
            await wait_for_domains(application, result, self.cluster.timeout_s(WAIT_S))
        if images or claims:
            await warn_about_backups(session, application.namespace)
        await print_result(application, number, output)

    async def _inspect_images(self, application: Application, inputs: Inputs) -> Inputs:
        from decube.applications.accounts import read_accounts
        from decube.applications.compose.identity import has_names
        from decube.applications.inspection import Inspection
        from decube.cli.applications.display import RolloutDisplay
        from decube.cli.applications.image_sources import temporary_logins
        from decube.cli.applications.image_volumes import with_image_volumes
        from decube.cli.applications.preparation import objects_of

        async with temporary_logins(application, inputs.logins) as copies:
            accounts = {
                service.key: await read_accounts(application, service, inputs, copies)
                for service in filter(has_names, inputs.project.services)
            }
            inputs, timeout_s = (
                inputs._replace(accounts=accounts),
                self.cluster.timeout_s(TIMEOUT_S),
            )
            inspection = Inspection(application, RolloutDisplay().progress, timeout_s, copies)
            inputs, _ = await with_image_volumes(application, inputs, objects_of, inspection)
        return inputs

    def _read_sources(self) -> Sources:
        from decube.cli.applications.sources import read_sources

        files = self.options.files() or [Path(file) for file in self.preparation.origin.files]
        return read_sources(self.preparation.inputs.project.directory, files)

    async def _run_revision(
        self,
        application: Application,
        inputs: Inputs,
        sources: Sources,
        variables: VariableChanges | None = None,
    ) -> int:
        """Let the leader roll out the project, and return the revision that runs."""
        from decube.applications.deployments.types import DeploymentRequest
        from decube.cli.applications.following import request_and_follow
        from decube.cli.applications.preparation import objects_of, print_warnings, warnings_of

        shown = warnings_of(inputs._replace(image_volumes={}, image_reports={}))
        print_warnings(warning for warning in warnings_of(inputs) if warning not in shown)
        timeout_s = self.cluster.timeout_s(TIMEOUT_S)
        request = DeploymentRequest(
            objects=objects_of(inputs),
            flags=self.preparation.flags,
            origin=self.preparation.origin,
            sources=sources,
            variables=variables,
            logins=dict(inputs.logins),
            consents=self.consents,
            timeout_s=timeout_s,
        )
        return (await request_and_follow(application, request)).running_number


async def _warn_about_deleted(session: Session, namespace: str, new_claims: set[str]) -> None:
    """Say which new claims start empty although their earlier files can come back."""
    from decube.cli.applications.preparation import print_warnings
    from decube.cli.orchestrator.operations.deleted_volumes import read_deleted

    with suppress(DecubeError):  # Another kind of cluster has no deleted volumes.
        deleted = await read_deleted(session, namespace) if new_claims else []
        print_warnings(
            [
                f"the volume {volume.claim} starts empty; `decube volumes undelete "
                f"{volume.claim} --replace -n {namespace}` brings back its deleted files"
                for volume in deleted
                if volume.claim in new_claims and not volume.is_of_earlier_namespace
            ]
        )
