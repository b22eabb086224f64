"""`decube deploy`: runs a Compose project, or a directory with a Dockerfile, in the cluster."""

import os
import sys
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Final, Literal

from cyclopts import App, Parameter

from decube.cli.applications.domain_setup import Requirement, SetupOptions, find_missing, set_up
from decube.cli.options import Output
from decube.cli.orchestrator.options import Session, WaitingCluster
from decube.cli.orchestrator.plans.asking import PlanFirst, confirm_plan
from decube.cli.terminal.confirmation import Yes
from decube.cli.terminal.output import print_line, print_object
from decube.cli.terminal.table import escape_controls
from decube.kit.errors import DecubeError, Invalid

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from decube.applications.inputs import Inputs
    from decube.applications.objects import Application
    from decube.client.kubernetes.resource import Object
    from decube.plans.types import Change

app = App(name="deploy", version_flags=[])
TIMEOUT_S: Final = 600.0


@Parameter(name="*", negative=())
@dataclass(frozen=True, kw_only=True)
class DeployOptions:
    """What to deploy, and under which domains."""

    file: Annotated[
        tuple[Path, ...],
        Parameter(name=["--file", "-f"], help="A Compose file; later ones override earlier ones."),
    ] = ()
    env_file: Annotated[
        tuple[Path, ...], Parameter(help="Variables for the Compose file, instead of .env.")
    ] = ()
    profile: Annotated[
        tuple[str, ...], Parameter(help="A profile to enable. Later deployments keep it.")
    ] = ()
    no_profile: Annotated[bool, Parameter(help="Forget the profiles of earlier flags.")] = False
    name: Annotated[
        str, Parameter(help="The application's name; by default the file's or the directory's.")
    ] = ""
    domain: Annotated[
        tuple[str, ...],
        Parameter(help="Serve it at HOST, or SERVICE:PORT=HOST. Later deployments keep it."),
    ] = ()
    no_domain: Annotated[bool, Parameter(help="Forget the domains of earlier flags.")] = False
    certificate: Annotated[
        Literal["auto", "acme", "cluster-ca", "none"] | None,
        Parameter(help="Who issues the certificates; auto is cluster-ca for private names."),
    ] = None
    no_wait: Annotated[
        bool, Parameter(help="Neither check nor wait for what the domains need.")
    ] = False

    def flags(self, earlier: dict[str, Any]) -> dict[str, Any]:
        """Return the profiles and the options of `x-decube` of these flags, or of earlier ones."""
        forgotten = ("domains", "certificate") * self.no_domain + ("profiles",) * self.no_profile
        flags = {name: value for name, value in earlier.items() if name not in forgotten}
        flags |= {"profiles": self.profiles()} if self.profiles() else {}
        flags |= {"domains": list(self.domain)} if self.domain else {}
        return flags | ({"certificate": self.certificate} if self.certificate else {})

    def profiles(self) -> list[str]:
        """Return the profiles that this call names, by flags or by Compose's variable."""
        named = self.profile or os.environ.get("COMPOSE_PROFILES", "").split(",")
        return sorted({name.strip() for name in named} - {""})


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
    yes: Yes = False,
    cluster: WaitingCluster = WaitingCluster(),
    output: Output = "table",
) -> None:
    """Run the Compose file or the Dockerfile of this directory in the cluster.

    It builds the images, starts the services in order, and waits up to 10
    minutes for them. If one fails, the previous version keeps running, or starts
    again if it has a volume. Then it waits up to 2 minutes until the domains have
    their certificates. The namespace is the application's name unless you give
    one. Volumes are never deleted. See `decube manual compose`.

    For example:

        decube deploy --domain shop.example.com
        decube deploy --domain shop.example.com --enable-ingress --agree-tos
        decube deploy -f compose.yaml -f production.yaml --profile workers
        decube deploy --plan
        decube deploy --dry-run -o yaml
    """
    if options.domain and options.no_domain:
        raise Invalid("give either --domain or --no-domain", field="domain")
    if options.profile and options.no_profile:
        raise Invalid("give either --profile or --no-profile", field="profile")
    if options.no_wait and (setup.enable_ingress or setup.agree_tos):
        raise Invalid("--no-wait cannot set up the cluster: leave it out once", field="no-wait")
    inputs, warnings = _load(options, options.profile)
    namespace = cluster.namespace or inputs.project.name
    is_printed = dry_run and output != "table"
    earlier, claims = ({}, None) if is_printed else _read_state(inputs, options, cluster, namespace)
    flags = options.flags(earlier)
    if (profiles := flags.get("profiles", [])) != options.profiles():
        note = f"keeping --profile {' --profile '.join(profiles)}; --no-profile forgets that"
        print(escape_controls(note), file=sys.stderr)
        inputs, warnings = _load(options, profiles)
    warnings += _check_profiles(inputs, options, earlier.get("profiles", []))
    inputs = inputs._replace(stored_claims=claims)
    _print_warnings(warnings)
    objects = _translate(inputs, flags, is_shown=True)
    if plan:
        confirm_plan(cluster, partial(_plan_changes, inputs, flags, namespace), yes=yes or dry_run)
    if dry_run:
        _print_warnings(list(_limits_of_a_dry_run(inputs)))
    if is_printed:
        _print_objects(objects, namespace, output)
    else:
        _Deployment(inputs, options, cluster, namespace).run(flags, setup, output, dry_run=dry_run)


def _load(options: DeployOptions, profiles: "Sequence[str]") -> "tuple[Inputs, list[str]]":
    """Return the project with its files, and the loader's warnings."""
    from decube.applications.files import read_local_paths
    from decube.applications.inputs import Inputs
    from decube.applications.loader import Source, load_project
    from decube.applications.options import read_options
    from decube.applications.project import Findings

    source = Source(options.file, options.env_file, profiles, options.name)
    project = load_project(source, Path.cwd(), loaded := Findings())
    return Inputs(project, read_options(project), read_local_paths(project), {}), loaded.warnings


def _check_profiles(inputs: "Inputs", options: DeployOptions, kept: "Sequence[str]") -> list[str]:
    """Return a warning about profiles without services. Raises `Invalid` if they replace others.

    Docker accepts any name, but here a typo would delete the services of the kept profile.
    """
    used = {name for s in inputs.project.services for name in s.model.get("profiles") or ()}
    named = set(options.profiles())
    if not (unknown := named - used - {"*"}):
        return []
    message = f"no service has the profile {', '.join(sorted(unknown))}"
    if unknown - set(kept) and "*" not in named and (dropped := set(kept) - named):
        raise Invalid(
            f"{message}, and the services of {', '.join(sorted(dropped))} would be deleted",
            field="profile",
            hint="correct the name; to delete them, leave it out, or use --no-profile for all",
        )
    return [message]


def _read_state(
    inputs: "Inputs", options: DeployOptions, cluster: WaitingCluster, namespace: str
) -> tuple[dict[str, Any], dict[str, str]]:
    """Return the flags of the last deployment, and the claims of the namespace."""
    try:
        return cluster.run(partial(_read_flags_and_claims, inputs.project.name, namespace))
    except DecubeError:
        if inputs.project.services:
            _translate(inputs, options.flags({}), is_shown=False)  # Its errors need no server.
        raise


async def _read_flags_and_claims(
    name: str, namespace: str, session: Session
) -> tuple[dict[str, Any], dict[str, str]]:
    from decube.applications.objects import Application
    from decube.applications.revisions import last_deployed, read_revisions

    history = await read_revisions(session.api, namespace, name)
    flags = (last_deployed(history) or history[-1]).flags if history else {}
    return flags, await Application(session.api, namespace, name).claims_in_namespace()


@dataclass(frozen=True)
class ComposeFiles:
    """The Compose files of `decube plan`."""

    files: list[Path]

    async def changes(self, session: Session, namespace: str) -> "list[Change]":
        """Return what `decube deploy` would change with the flags of its last call."""
        options = DeployOptions(file=tuple(self.files))
        inputs, warnings = _load(options, ())
        namespace = namespace or inputs.project.name
        earlier, claims = await _read_flags_and_claims(inputs.project.name, namespace, session)
        flags = options.flags(earlier)
        if (profiles := flags.get("profiles", [])) != options.profiles():
            inputs, warnings = _load(options, profiles)
        inputs = inputs._replace(stored_claims=claims)
        _print_warnings(warnings)
        _translate(inputs, flags, is_shown=True)
        return await _plan_changes(inputs, flags, namespace, session)


async def _plan_changes(
    inputs: "Inputs", flags: dict[str, Any], namespace: str, session: Session
) -> "list[Change]":
    """Return the changes of a deployment that builds nothing: built images stay as they run."""
    from decube.applications.identity import has_names
    from decube.applications.names import RESOURCES, SERVICE_LABEL, WORKLOAD_KINDS
    from decube.applications.objects import Application
    from decube.cli.orchestrator.plans.changes import changes_of_deployment

    application = Application(session.api, namespace, inputs.project.name)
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
    _print_warnings(warnings)
    inputs = inputs._replace(images=images, salt=await application.salt())
    objects = _translate(inputs, flags, is_shown=False)
    return await changes_of_deployment(application, objects, stored)


@dataclass(frozen=True)
class _Deployment:
    inputs: "Inputs"
    options: DeployOptions
    cluster: WaitingCluster
    namespace: str

    def run(
        self, flags: dict[str, Any], setup: SetupOptions, output: str, *, dry_run: bool
    ) -> None:
        from decube.cli.applications.builds import check_builds

        if not dry_run:
            check_builds(self.inputs.project)
        missing = self.cluster.run(lambda s: self._prepare(s, flags, dry_run=dry_run))
        if dry_run:
            return
        if missing:
            set_up(missing, setup, self.cluster)
        self.cluster.run(lambda session: self._roll_out(session, flags, output))

    def _application(self, session: Session) -> "Application":
        from decube.applications.objects import Application

        return Application(session.api, self.namespace, self.inputs.project.name)

    async def _prepare(
        self, session: Session, flags: dict[str, Any], *, dry_run: bool
    ) -> list[Requirement]:
        """Return what the cluster lacks for the domains."""
        from decube.applications.revisions import read_revisions, require_unlocked

        application = self._application(session)
        inputs = self.inputs._replace(salt=await application.salt())
        objects = _translate(inputs, flags, is_shown=False)
        if dry_run:
            await _print_changes(application, objects)
            return []
        require_unlocked(await read_revisions(session.api, self.namespace, application.name))
        return [] if self.options.no_wait else await find_missing(session.api, objects)

    async def _roll_out(self, session: Session, flags: dict[str, Any], output: str) -> None:
        from decube.applications.accounts import read_accounts
        from decube.applications.identity import has_names
        from decube.applications.objects import own_claims
        from decube.applications.revisions import Revision, read_revisions, without_secret_data
        from decube.applications.rollout import Rollout
        from decube.cli.applications.builds import build_images
        from decube.cli.applications.display import RolloutDisplay, print_result
        from decube.cli.applications.domain_wait import WAIT_S, wait_for_domains

        application = self._application(session)
        await application.ensure_namespace()
        images = await build_images(application, self.inputs.project)
        inputs = self.inputs._replace(images=images, salt=await application.salt())
        accounts = {
            service.key: await read_accounts(application, service, inputs.image_of(service))
            for service in filter(has_names, inputs.project.services)
        }
        objects = _translate(inputs._replace(accounts=accounts), flags, is_shown=False)
        revision = Revision(application.name, self.namespace, without_secret_data(objects), flags)
        history = await read_revisions(session.api, self.namespace, application.name)
        display = RolloutDisplay(application)
        rollout = Rollout(application, display, self.cluster.timeout_s(TIMEOUT_S))
        running = await rollout.run(revision, objects, history)
        # Only the file takes an external volume back, and not a rollback.
        await application.mark_claims(own_claims(objects), as_external=False)
        if not self.options.no_wait:
            result = f"revision {running.number} of {application.name} is running"
            await wait_for_domains(application, result, self.cluster.timeout_s(WAIT_S))
        await print_result(application, running, output)


def _translate(inputs: "Inputs", flags: dict[str, Any], *, is_shown: bool) -> "list[Object]":
    from msgspec.structs import replace

    from decube.applications.project import Findings
    from decube.applications.translation import translate

    options = replace(inputs.options, **{k: v for k, v in flags.items() if k != "profiles"})
    objects = translate(inputs._replace(options=options), findings := Findings())
    if is_shown:
        _print_warnings(findings.warnings)
    return objects


def _limits_of_a_dry_run(inputs: "Inputs") -> "Iterator[str]":
    from decube.applications.identity import has_names

    for service in inputs.project.services:
        if "build" in service.model:
            yield f"{service.path('build')}: in a dry run, the image is only a placeholder"
        if has_names(service):
            yield f"{service.path('user')}: a dry run leaves out users and groups that have names"


def _print_warnings(warnings: list[str]) -> None:
    for warning in dict.fromkeys(warnings):
        print(f"warning: {escape_controls(warning)}", file=sys.stderr)


def _print_objects(objects: "list[Object]", namespace: str, output: str) -> None:
    from decube.applications.names import reference_of

    if output == "name":
        print_line("\n".join(map(reference_of, objects)))
        return
    items: list[Object] = [
        {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}}
    ]
    items += [obj | {"metadata": obj["metadata"] | {"namespace": namespace}} for obj in objects]
    print_object({"apiVersion": "v1", "kind": "List", "items": items}, output)


async def _print_changes(application: "Application", objects: "list[Object]") -> None:
    from decube.applications.names import reference_of

    changes = dict.fromkeys(map(reference_of, objects), "created")
    if await application.has_namespace():
        changes = await application.validate(objects)
        for reference, obj in (await application.read()).items():
            if obj["kind"] not in ("Secret", "PersistentVolumeClaim"):
                changes.setdefault(reference, "deleted")
    for reference, change in changes.items():
        print_line(f"{reference} {change} (dry run)")
