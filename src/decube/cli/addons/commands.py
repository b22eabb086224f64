"""`decube addons`: lists, enables and disables add-ons."""

from contextlib import suppress
from typing import Annotated, Any, Final

from cyclopts import App, Parameter

from decube.cli.addons.catalogue import DESCRIPTIONS, Addon
from decube.cli.addons.conflicts import (
    find_removable,
    keep_default_class,
    require_gateway_api,
    require_no_conflicts,
)
from decube.cli.addons.options import AddonOptions
from decube.cli.addons.status import AddonStatus, is_enabled, read_status
from decube.cli.kubernetes.options import Cluster, Session, WaitingCluster
from decube.cli.options import Output
from decube.cli.orchestrator.apply import (
    DryRun,
    describe_apply_result,
    error_with_manifest_source,
    get_or_none,
    read_and_apply,
    versions_with_warning,
)
from decube.cli.terminal.errors import report
from decube.cli.terminal.output import print_line, print_list, print_object
from decube.cli.terminal.table import print_table
from decube.kit.clock import SystemClock
from decube.kit.errors import Conflict, DecubeError, NotFound, Unavailable
from decube.model.addons.names import AddonName

app = App(name="addons", help="Install components such as an ingress controller.", version_flags=[])
Name = Annotated[AddonName, Parameter(help="The add-on.")]
_TIMEOUT_S: Final = 300.0
_POLL_S: Final = 0.5


@app.command(name="list")
def list_addons(*, cluster: Cluster = Cluster(), output: Output = "table") -> None:
    """Show the add-ons, and whether they work.

    For example:

        decube addons list
    """

    async def work(session: Session) -> list[AddonStatus]:
        kinds = await session.kinds()
        return [await read_status(session.api, Addon.load(name, kinds)) for name in DESCRIPTIONS]

    statuses = list(zip(cluster.run(work), DESCRIPTIONS.values(), strict=True))
    if output in ("json", "yaml"):
        items = [{**_as_object(status), "description": text} for status, text in statuses]
        print_list("addons", items, output)
    elif output == "name":
        print_line("\n".join(DESCRIPTIONS))
    else:
        rows = [(item.name, item.state, item.image, item.detail or text) for item, text in statuses]
        print_table(("NAME", "STATE", "IMAGE", "DETAIL"), rows)


@app.command
def enable(
    name: Name,
    /,
    *,
    options: AddonOptions = AddonOptions(),
    wait: Annotated[bool, Parameter(help="Wait until it works, by default for 5 minutes.")] = True,
    dry_run: DryRun = False,
    cluster: WaitingCluster = WaitingCluster(),
    output: Output = "table",
) -> None:
    """Install an add-on, change its options, or reset it to the version of this DeCube.

    With --dry-run, -o yaml prints its manifests.

    For example:

        decube addons enable ingress
        decube addons enable ingress --trusted-proxy 10.0.0.0/24 --upload-timeout 4h
        decube addons enable ingress --image registry.example.com/traefik:v3.8.3
        decube addons enable ingress --dry-run -o yaml
        decube addons enable cert-manager
    """

    async def work(session: Session) -> None:
        has_gateway = name == "ingress" and await _has_gateway(session)
        addon = await _prepare(session, name, options, has_gateway=has_gateway)
        is_shown = output == "table"
        await _apply(session, addon, dry_run=True, is_shown=is_shown and dry_run)
        if dry_run:
            if output in ("json", "yaml"):
                items = [manifest.obj for manifest in addon.manifests]
                print_object({"apiVersion": "v1", "kind": "List", "items": items}, output)
            return
        await _apply(session, addon, dry_run=False, is_shown=is_shown)
        if wait:
            await _wait_until_ready(session, addon, cluster.timeout_s(_TIMEOUT_S), output)
        _print_status(await read_status(session.api, addon), output)

    cluster.run(work)


@app.command
def disable(
    name: Name,
    /,
    *,
    dry_run: DryRun = False,
    cluster: Cluster = Cluster(),
    output: Output = "table",
) -> None:
    """Remove an add-on. Your own objects, such as Ingresses, stay.

    So do its namespace, and each CustomResourceDefinition that still has objects.

    For example:

        decube addons disable ingress
    """

    async def work(session: Session) -> list[str]:
        addon, deleted = Addon.load(name, await session.kinds()), []
        if name == "ingress" and await _has_gateway(session):
            raise Conflict(
                "gateway needs ingress", hint="run `decube addons disable gateway` first"
            )
        removable = await find_removable(session.api, addon)
        ingress = Addon.load("ingress", await session.kinds())
        if name == "gateway" and removable and await is_enabled(session.api, ingress):
            ingress = await _prepare(session, "ingress", AddonOptions(), has_gateway=False)
            await _apply(session, ingress, dry_run=dry_run, is_shown=False)
        for manifest, current in removable:
            options = {
                "preconditions": {"uid": current["metadata"]["uid"]},
                "dryRun": ["All"] * dry_run,
            }
            with suppress(NotFound):
                await session.api.call("DELETE", manifest.path, options)
            deleted.append(manifest.reference)
        return deleted

    deleted = cluster.run(work)
    if output in ("json", "yaml"):
        print_list("deleted", deleted, output)
        return
    for reference in deleted:
        print_line(reference + (" deleted" + " (dry run)" * dry_run) * (output == "table"))
    if not deleted and output == "table":
        print_line(f"{name} is not enabled")


async def _prepare(
    session: Session, name: AddonName, options: AddonOptions, *, has_gateway: bool
) -> Addon:
    """Load an add-on, and adapt it to the cluster. Raises `Conflict` and `Invalid`."""
    addon = Addon.load(name, await session.kinds())
    await require_no_conflicts(session.api, addon)
    installed = await get_or_none(session.api, addon.workloads[0].path) if addon.workloads else None
    if has_gateway:
        addon.serve_gateways()
    options.apply_to(addon, installed)
    if name == "ingress":
        gateway = Addon.load("gateway", await session.kinds())
        await require_gateway_api(session.api, gateway, addon.workloads[0], installed)
    if other := await keep_default_class(session.api, addon):
        report(f"the IngressClass {other} stays the default: set ingressClassName to use ingress")
    return addon


async def _has_gateway(session: Session) -> bool:
    return await is_enabled(session.api, Addon.load("gateway", await session.kinds()))


async def _apply(session: Session, addon: Addon, *, dry_run: bool, is_shown: bool) -> None:
    for manifest in addon.manifests:
        try:
            versions = await read_and_apply(session.api, manifest, force=True, dry_run=dry_run)
            current, applied = versions_with_warning(manifest, versions)
        except DecubeError as error:
            raise error_with_manifest_source(error, manifest) from error
        if is_shown:
            result = describe_apply_result(current, applied)
            print_line(f"{manifest.reference} {result}" + " (dry run)" * dry_run)


async def _wait_until_ready(session: Session, addon: Addon, timeout_s: float, output: str) -> None:
    """Wait for an add-on, and print each change of its progress. Raises `DecubeError`."""
    clock, shown = SystemClock(), set()
    deadline_s = clock.monotonic_s() + timeout_s
    while (status := await read_status(session.api, addon)).state != "ready":
        if status.state == "disabled":
            raise NotFound(f"{addon.name} was disabled in the meantime")
        if clock.monotonic_s() >= deadline_s:
            raise Unavailable(
                f"{addon.name} is enabled, but not ready after {timeout_s:g} s: {status.detail}",
                hint=status.hint or "`decube addons list` shows its state; --timeout waits longer",
            )
        if output == "table" and status.detail not in shown:
            shown.add(status.detail)
            print_line(f"waiting: {status.detail}")
        await clock.sleep(_POLL_S)


def _print_status(status: AddonStatus, output: str) -> None:
    if output in ("json", "yaml"):
        print_object(_as_object(status), output)
    elif output == "name":
        print_line(status.name)
    elif status.state == "ready":
        addresses = ", ".join(status.addresses)
        print_line(f"{status.name} is ready{addresses and ' at '}{addresses}")
    else:
        print_line(f"{status.name} is enabled; `decube addons list` shows when it is ready")


def _as_object(status: AddonStatus) -> dict[str, Any]:
    return {**status._asdict(), "addresses": list(status.addresses)}
