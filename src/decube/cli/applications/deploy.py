"""`decube deploy`: runs a Compose project, or a directory with a Dockerfile, in the cluster."""

import sys
from contextlib import redirect_stdout
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Final, Literal

from cyclopts import App, Parameter

from decube.cli.options import Output
from decube.cli.orchestrator.options import Session, WaitingCluster
from decube.cli.terminal.output import print_line, print_object
from decube.kit.errors import Denied, Invalid

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.applications.objects import Application
    from decube.applications.translation import Inputs
    from decube.client.kubernetes.resource import Object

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
    profile: Annotated[tuple[str, ...], Parameter(help="A profile to enable.")] = ()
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

    def flags(self, earlier: dict[str, Any]) -> dict[str, Any]:
        """Return the options of `x-decube` that these flags, or else earlier ones, replace."""
        flags = {} if self.no_domain else dict(earlier)
        flags |= {"domains": list(self.domain)} if self.domain else {}
        return flags | ({"certificate": self.certificate} if self.certificate else {})


@app.default
def deploy(
    *,
    options: DeployOptions = DeployOptions(),
    dry_run: Annotated[
        bool,
        Parameter(
            negative=(), help="Show the changes; with -o yaml the objects, without a server."
        ),
    ] = False,
    cluster: WaitingCluster = WaitingCluster(),
    output: Output = "table",
) -> None:
    """Run the Compose file or the Dockerfile of this directory in the cluster.

    It builds the images, starts the services in order, and waits up to 10
    minutes for them. If one fails, the previous version keeps running. The
    namespace is the application's name unless you give one. Volumes are never
    deleted. See `decube manual compose`.

    For example:

        decube deploy --domain shop.example.com
        decube deploy -f compose.yaml -f production.yaml --profile workers
        decube deploy --dry-run -o yaml
    """
    from decube.applications.files import read_local_paths
    from decube.applications.loader import Source, load_project
    from decube.applications.options import read_options
    from decube.applications.project import Findings
    from decube.applications.translation import Inputs

    if options.domain and options.no_domain:
        raise Invalid("give either --domain or --no-domain", field="domain")
    source = Source(options.file, options.env_file, options.profile, options.name)
    project = load_project(source, Path.cwd(), loaded := Findings())
    _print_warnings(loaded.warnings)
    inputs = Inputs(project, read_options(project), read_local_paths(project), {})
    namespace = cluster.namespace or project.name
    # Errors in the file need no server.
    objects = _translate(inputs, options.flags({}), is_shown=dry_run and output != "table")
    if dry_run:
        _print_warnings(list(_limits_of_a_dry_run(inputs)))
    if dry_run and output != "table":
        _print_objects(objects, namespace, output)
    else:
        _Deployment(inputs, options, cluster, namespace).run(output, dry_run=dry_run)


@dataclass(frozen=True)
class _Deployment:
    inputs: "Inputs"
    options: DeployOptions
    cluster: WaitingCluster
    namespace: str

    def run(self, output: str, *, dry_run: bool) -> None:
        from decube.cli.applications.builds import check_builds

        if not dry_run:
            check_builds(self.inputs.project)
        flags, lacks_ingress = self.cluster.run(lambda s: self._prepare(s, dry_run=dry_run))
        if dry_run:
            return
        if lacks_ingress:
            from decube.cli.addons.commands import enable

            print("a domain needs an ingress controller: enabling the add-on", file=sys.stderr)
            with redirect_stdout(sys.stderr):
                enable("ingress", cluster=self.cluster)
        self.cluster.run(lambda session: self._roll_out(session, flags, output))

    def _application(self, session: Session) -> "Application":
        from decube.applications.objects import Application

        return Application(session.api, self.namespace, self.inputs.project.name)

    async def _prepare(self, session: Session, *, dry_run: bool) -> tuple[dict[str, Any], bool]:
        """Return the flags that apply, and whether the cluster needs an ingress controller."""
        from decube.applications.revisions import last_deployed, read_revisions, require_unlocked
        from decube.client.kubernetes.resource import Resource

        application = self._application(session)
        history = await read_revisions(session.api, self.namespace, application.name)
        latest = last_deployed(history) or (history[-1] if history else None)
        flags = self.options.flags(latest.flags if latest else {})
        objects = _translate(self.inputs, flags, is_shown=True)
        if dry_run:
            await _print_changes(application, objects)
            return flags, False
        require_unlocked(history)
        if not any(obj["kind"] == "Ingress" for obj in objects):
            return flags, False
        try:
            classes = await session.api.list(Resource("networking.k8s.io/v1", "ingressclasses"), {})
        except Denied:
            return flags, False  # the controller is then an administrator's concern
        return flags, not classes[0]

    async def _roll_out(self, session: Session, flags: dict[str, Any], output: str) -> None:
        from decube.applications.accounts import read_accounts
        from decube.applications.identity import has_names
        from decube.applications.revisions import Revision, read_revisions, without_secret_data
        from decube.applications.rollout import Rollout
        from decube.cli.applications.builds import build_images
        from decube.cli.applications.display import RolloutDisplay, print_result

        application = self._application(session)
        await application.ensure_namespace()
        images = await build_images(application, self.inputs.project)
        inputs = self.inputs._replace(images=images)
        accounts = {
            service.key: await read_accounts(application, service, inputs.image_of(service))
            for service in filter(has_names, inputs.project.services)
        }
        objects = _translate(inputs._replace(accounts=accounts), flags, is_shown=False)
        revision = Revision(application.name, self.namespace, without_secret_data(objects), flags)
        history = await read_revisions(session.api, self.namespace, application.name)
        display = RolloutDisplay(application)
        rollout = Rollout(application, display, self.cluster.timeout_s(TIMEOUT_S))
        await print_result(application, await rollout.run(revision, objects, history), output)


def _translate(inputs: "Inputs", flags: dict[str, Any], *, is_shown: bool) -> "list[Object]":
    from msgspec.structs import replace

    from decube.applications.project import Findings
    from decube.applications.translation import translate

    options = replace(inputs.options, **flags)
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
    from decube.cli.terminal.table import escape_controls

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
