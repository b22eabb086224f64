"""`decube teams apply` and `list`."""

from collections.abc import Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Annotated, Any, Final, Literal

from cyclopts import App, Parameter

from decube.cli.kubernetes.options import Cluster, Session
from decube.cli.options import Output
from decube.cli.orchestrator.apply import DryRun
from decube.cli.parsing.values import ALLOW_EMPTY
from decube.cli.teams.limits import NAME, Limits
from decube.cli.terminal.errors import report
from decube.cli.terminal.output import print_line, print_list, print_object
from decube.cli.terminal.table import escape_controls, print_table
from decube.client.routes import USER
from decube.kit.errors import DecubeError, Denied, Invalid

if TYPE_CHECKING:
    from decube.cli.teams.objects import TeamChange, TeamObject
    from decube.kube.api import Namespace, ResourceQuota

app = App(name="teams", help="Give teams namespaces with limits of their own.", version_flags=[])
_COLUMNS: Final = {
    "PODS": "pods",
    "CPU": "requests.cpu",
    "MEMORY": "limits.memory",
    "STORAGE": "requests.storage",
    "OBJECT-BYTES": "decube.io/object-bytes",
}
_WARNINGS_MAX: Final = 20
_QUOTA_QUERY: Final = {"fieldSelector": f"metadata.name={NAME}"}


def _repeated(text: str, group: str) -> Parameter:
    return Parameter(help=f"{text}; can be repeated.", negative=(), group=group)


@app.command
def apply(
    name: Annotated[str, Parameter(help="The namespace, which may exist already.")],
    /,
    *,
    user: Annotated[tuple[str, ...], _repeated("A user who gets the role", "Members")] = (),
    group: Annotated[tuple[str, ...], _repeated("A group that gets the role", "Members")] = (),
    role: Annotated[
        Literal["admin", "edit", "deploy", "view"],
        Parameter(help="The role of --user and --group.", group="Members"),
    ] = "admin",
    host: Annotated[
        tuple[str, ...],
        _repeated("A host of its Ingresses, or *.DOMAIN for all below", "Rules"),
        ALLOW_EMPTY,
    ] = (),
    pod_security: Annotated[
        Literal["baseline", "restricted"] | None,
        Parameter(help="The Pod Security Standard; at first baseline.", group="Rules"),
    ] = None,
    network: Annotated[
        Literal["isolated", "open"] | None,
        Parameter(help="Whether pods of others can connect; at first isolated.", group="Rules"),
    ] = None,
    toleration: Annotated[
        tuple[str, ...],
        _repeated("The key of a taint that its pods may tolerate", "Rules"),
        ALLOW_EMPTY,
    ] = (),
    priority_class: Annotated[
        tuple[str, ...],
        _repeated("A class above the default that its pods may have", "Rules"),
        ALLOW_EMPTY,
    ] = (),
    ingress_annotation: Annotated[
        tuple[str, ...],
        _repeated("An ingress controller's annotation to allow", "Rules"),
        ALLOW_EMPTY,
    ] = (),
    limits: Limits = Limits(),
    dry_run: DryRun = False,
    cluster: Cluster = Cluster(),
    output: Output = "table",
) -> None:
    """Make a namespace for a team, with Pod Security, a quota and its own host names.

    Run it again to change the team: what you leave out stays as it is. A list
    of rules, such as all --host, replaces the earlier one, and --host "" empties
    it. Members are added; `decube access revoke` removes them. With --dry-run,
    -o yaml prints the manifests.

    For example:

        decube teams apply shop --group shop-developers --host shop.example.com
        decube teams apply shop --memory 16Gi --pods 100
        decube teams apply shop --user eve --role view
    """
    from decube.cli.teams.objects import TeamChange

    subjects = [("User", entry) for entry in user] + [("Group", entry) for entry in group]
    for kind, subject in subjects:
        if not subject.strip():
            raise Invalid(f"--{kind.lower()} needs a name", field=kind.lower())
    lists = {
        "hosts": host,
        "tolerations": toleration,
        "priority_classes": priority_class,
        "ingress_annotations": ingress_annotation,
    }
    change = TeamChange(name, lists, limits.by_resource(), pod_security, role, subjects, network)
    cluster.run(lambda session: _apply_team(session, change, output, dry_run=dry_run))


async def _apply_team(session: Session, change: TeamChange, output: str, *, dry_run: bool) -> None:
    from decube.cli.teams import review
    from decube.cli.teams.objects import (
        POD_SECURITY,
        open_network,
        plan_team,
        wait_until_quota_is_enforced,
    )
    from decube.kube.kinds import NETWORK_POLICIES, RESOURCE_QUOTAS

    api = session.api
    team, objects = await plan_team(api, change)
    namespace = objects[0]
    if namespace.stored is None:
        await review.require_unused_name(api, team.name)
    for item in objects:
        # A dry run cannot check the objects of a namespace that it has not created.
        is_unchecked = dry_run and namespace.stored is None and item is not namespace
        result = "created" if is_unchecked else await item.apply(api, dry_run=dry_run)
        if output == "table":
            print_line(f"{item.reference} {result}" + " (dry run)" * dry_run)
        if item.kind is RESOURCE_QUOTAS and not dry_run:
            _warn([*review.find_quota_problems(await wait_until_quota_is_enforced(api, team.name))])
        if item.kind is NETWORK_POLICIES and namespace.stored and not item.stored:
            _warn([text async for text in review.find_network_changes(api, team.name)])
    is_opened = change.network == "open" and await open_network(api, team.name, dry_run=dry_run)
    if is_opened and output == "table":
        print_line("networkpolicy/team deleted" + " (dry run)" * dry_run)
    _print_manifests(objects, output)
    level = namespace.desired["metadata"]["labels"][POD_SECURITY]
    _warn([text async for text in review.find_existing_violations(api, team, level)])


def _warn(warnings: Sequence[str]) -> None:
    for text in warnings[:_WARNINGS_MAX]:
        report(f"warning: {escape_controls(text)}")
    if len(warnings) > _WARNINGS_MAX:
        report(f"warning: and {len(warnings) - _WARNINGS_MAX} more")


def _print_manifests(objects: Sequence[TeamObject], output: str) -> None:
    if output in ("json", "yaml"):
        for item in objects:
            item.desired["metadata"].pop("resourceVersion", None)
        items = [item.desired for item in objects]
        print_object({"apiVersion": "v1", "kind": "List", "items": items}, output)
    elif output == "name":
        print_line(objects[0].reference)


@app.command(name="list")
def list_teams(*, cluster: Cluster = Cluster(), output: Output = "table") -> None:
    """Show the teams, their host names, and how much of their quotas they use.

    A member sees its own teams.

    For example:

        decube teams list
    """
    try:
        teams = cluster.run(_read_all_teams)
    except Denied:
        if not (names := _own_teams(cluster)):
            raise
        teams = cluster.run(lambda session: _read_teams(session, names))
    if output in ("json", "yaml"):
        print_list("teams", teams, output)
    elif output == "name":
        for team in teams:
            print_line(f"namespace/{team['name']}")
    elif teams:
        print_table(("NAME", *_COLUMNS, "HOSTS"), [_row_of_team(team) for team in teams])
    else:
        report("there are no teams", "`decube teams apply NAME` makes one")


async def _read_all_teams(session: Session) -> list[dict[str, Any]]:
    from decube.kube.kinds import NAMESPACES, RESOURCE_QUOTAS
    from decube.kube.teams.policy import TEAM_LABEL

    namespaces, _ = await session.api.list(NAMESPACES, {"labelSelector": TEAM_LABEL})
    quotas, _ = await session.api.list(RESOURCE_QUOTAS, _QUOTA_QUERY)
    return _describe_teams(namespaces, quotas)


async def _read_teams(session: Session, names: Sequence[str]) -> list[dict[str, Any]]:
    from decube.kube.kinds import NAMESPACES, RESOURCE_QUOTAS

    namespaces, quotas = [], []
    for name in names:
        namespaces.append(await session.api.get(NAMESPACES, "", name))
        quotas += (await session.api.list(RESOURCE_QUOTAS, _QUOTA_QUERY, name))[0]
    return _describe_teams(namespaces, quotas)


def _own_teams(cluster: Cluster) -> Sequence[str]:
    """Return the teams of a user who may not list namespaces."""
    if (namespace := cluster.effective_namespace()) != "default":
        return [namespace]
    with suppress(DecubeError):
        return list(cluster.server().client().call("GET", USER).get("teams", ()))
    return []


def _describe_teams(
    namespaces: Sequence[Namespace], quotas: Sequence[ResourceQuota]
) -> list[dict[str, Any]]:
    from decube.kube.metadata import namespace_of
    from decube.kube.teams.policy import team_of

    statuses = {namespace_of(quota): quota.get("status", {}) for quota in quotas}
    return [
        {**team._asdict(), "hard": {}, "used": {}, **statuses.get(team.name, {})}
        for team in filter(None, map(team_of, namespaces))
    ]


def _row_of_team(team: dict[str, Any]) -> list[str]:
    usage = [
        f"{team['used'].get(name, '?')}/{team['hard'][name]}" if name in team["hard"] else "-"
        for name in _COLUMNS.values()
    ]
    return [team["name"], *usage, ",".join(team["hosts"]) or "-"]
