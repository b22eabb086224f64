"""What each route, call and command needs, from the declarations of the parts.

Commands call routes, so their permissions are listed here. A test compares them with the audit log.
"""

from __future__ import annotations

import asyncio
from pathlib import Path
from tempfile import TemporaryDirectory
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, Final, cast

from prometheus_client import CollectorRegistry

from decube.access.authorization.built_in_roles import BUILT_IN_ROLES
from decube.access.authorization.resolver import WORK
from decube.access.authorization.rules import Rule, RuleSet
from decube.access.control import AccessControl
from decube.access.guarded_mode import is_guarded
from decube.access.permissions import PUBLIC, Attributes, Permission
from decube.alerts.part import AlertsPart
from decube.api.access_control.local_access import LocalAccessPart
from decube.api.access_control.part import AccessPart
from decube.api.keys.part import KeysPart
from decube.api.leases.part import LeasesPart
from decube.api.pods.part import PodsPart
from decube.api.problems.part import ProblemsPart
from decube.api.replication.part import ReplicationPart
from decube.backup_location.check import LocationCheck
from decube.backup_location.part import LocationPart
from decube.config.sections.access import AccessSettings
from decube.config.sections.jobs import JobsSettings
from decube.config.sections.snapshot import SnapshotSettings
from decube.config.settings import Settings
from decube.daemon.api.part import NodePart
from decube.daemon.maintenance.part import MaintenancePart
from decube.etcd_clusters.part import EtcdClustersPart
from decube.jobs.part import JobsNeeds, jobs_parts
from decube.key_rotation.part import KeyRotationPart
from decube.kit.clock import SystemClock
from decube.objects.codec import UnreadableRows
from decube.orchestrator.connection_details import ConnectionDetailsPart
from decube.orchestrator.node_registry.rest import LegacyNodeHeartbeatRoutes
from decube.serving.rest.openapi.docs_page import DocsRoutes
from decube.serving.rest.routing import Endpoint, RestRoutes, RestStreams
from decube.serving.rest.streams import Drain
from decube.snapshots.dependencies import ServerRole
from decube.snapshots.part import SnapshotsPart
from decube.web.part import WebPart

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from decube.serving.part import GrpcCall, Part
    from decube.serving.rest.permissions import RoutePermission
    from decube.serving.rest.routing import Route

_NOTHING: Final = cast("Any", None)
"""The store and the server: declarations use neither."""
_LABEL: Final = "rbac.authorization.k8s.io/aggregate-to-{}"
_MOVE: Final = (
    *("create backups/move.decube", "get backups.decube"),
    *("update persistentvolumeclaims", "delete pods"),
)

_WORKLOADS = (
    *("pods", "replicationcontrollers", "jobs.batch", "cronjobs.batch"),
    *("deployments.apps", "statefulsets.apps", "daemonsets.apps", "replicasets.apps"),
)
COMMANDS: Final[Mapping[str, tuple[str, ...]]] = {
    "status": ("get nodeinfo.decube", "list executors.decube", "list snapshots.decube"),
    "pods list": ("list pods",),
    "pods get": ("get pods",),
    "pods create": ("create pods",),
    "pods apply": ("get pods", "create pods", "update pods"),
    "pods update": ("get pods", "update pods"),
    "pods delete": ("delete pods",),
    "pods watch": ("list pods", "watch pods"),
    "jobs create": ("create jobs.decube",),
    "jobs update": ("update jobs.decube",),
    "jobs delete": ("delete jobs.decube",),
    "jobs list": ("list jobs.decube",),
    "jobs describe": ("get jobs.decube",),
    "jobs template": ("get jobs.decube",),
    "jobs files": ("get runs/files.decube",),
    "jobs download": ("get runs/files.decube",),
    "jobs logs": ("get runs/log.decube", "get runs.decube"),
    "jobs getlogs": ("get runs/log.decube", "get runs.decube"),
    "jobs secrets set": ("update jobs/secrets.decube",),
    "jobs secrets list": ("list jobs/secrets.decube",),
    "jobs secrets remove": ("delete jobs/secrets.decube",),
    "backups location set": (
        *("get backuplocation.decube", "update backuplocation.decube"),
        *("create clustersecret.decube", "update clustersecret.decube"),
    ),
    "backups location show": ("get backuplocation.decube",),
    "backups location remove": ("delete backuplocation.decube",),
    "backups location adopt": ("update backuplocation.decube",),
    "cluster-secret save": ("create clustersecret.decube", "update clustersecret.decube"),
    "keyring status": ("get keyring.decube",),
    "keyring rotate": ("update keyring.decube", "get keyring.decube"),
    "keyring finish": ("update keyring.decube", "get keyring.decube"),
    "jobs secrets rotate": ("update jobs/secrets.decube",),
    "jobs sources add": ("create jobsources.decube", "create jobs.decube"),
    "jobs sources list": ("list jobsources.decube",),
    "jobs sources show": ("get jobsources.decube",),
    "jobs sources update": ("update jobsources.decube", "create jobs.decube"),
    "jobs sources sync": ("create jobsources/sync.decube",),
    "jobs sources remove": ("delete jobsources.decube",),
    "jobs shared-secrets set": ("update sharedsecrets.decube",),
    "jobs shared-secrets list": ("list sharedsecrets.decube",),
    "jobs shared-secrets remove": ("delete sharedsecrets.decube",),
    "jobs run": ("create runs.decube",),
    "jobs runs": ("list runs.decube",),
    "jobs status": ("get runs.decube",),
    "jobs cancel": ("update runs.decube",),
    "jobs retry": ("create runs.decube",),
    "jobs prune": ("delete runs/log.decube",),
    "jobs steps": ("get runs.decube",),
    "jobs approve": ("get runs.decube", "create runs/approve.decube"),
    "jobs reject": ("get runs.decube", "create runs/reject.decube"),
    "jobs schedule create": ("create schedules.decube",),
    "jobs schedule list": ("list schedules.decube",),
    "jobs schedule describe": ("get schedules.decube", "get jobs.decube", "get runs.decube"),
    "jobs schedule pause": ("update schedules.decube",),
    "jobs schedule resume": ("update schedules.decube",),
    "jobs schedule trigger": ("create runs.decube",),
    "jobs schedule remove": ("delete schedules.decube",),
    "jobs triggers create": ("create triggers.decube", "create runs.decube"),
    "jobs triggers list": ("list triggers.decube",),
    "jobs triggers describe": ("get triggers.decube",),
    "jobs triggers update": ("update triggers.decube", "create runs.decube"),
    "jobs triggers pause": ("update triggers.decube",),
    "jobs triggers resume": ("update triggers.decube",),
    "jobs triggers rotate": ("update triggers.decube", "create runs.decube"),
    "jobs triggers remove": ("delete triggers.decube",),
    "executor list": ("list executors.decube",),
    "leases create": ("create leases.decube",),
    "leases list": ("list leases.decube",),
    "leases get": ("get leases.decube",),
    "leases renew": ("update leases.decube",),
    "leases delete": ("delete leases.decube",),
    "leases run": ("create leases.decube", "update leases.decube", "delete leases.decube"),
    "snapshots create": ("create snapshots.decube", "get snapshots.decube"),
    "snapshots list": ("list snapshots.decube",),
    "snapshots get": ("get snapshots.decube",),
    "snapshots verify": ("get snapshots.decube", "get snapshots/verify.decube"),
    "snapshots delete": ("delete snapshots.decube",),
    "snapshots restore": ("get snapshots.decube", "create snapshots/restore.decube"),
    "snapshots download": ("get snapshots.decube", "get snapshots/archive.decube"),
    "snapshots upload": ("get snapshots.decube", "create snapshots/archive.decube"),
    "apps env list": ("get variables.decube",),
    "apps env set": ("update variables.decube",),
    "apps env unset": ("update variables.decube",),
    "apps env import": ("update variables.decube",),
    "backups create": ("create backups.decube", "get backups.decube"),
    "backups list": ("list backups.decube",),
    "backups show": ("get backups.decube",),
    "backups restore": ("create backups/restore.decube", "get backups.decube", "create pods"),
    "backups start": (
        "create backups/restore.decube",
        *(f"{verb} {kind}" for verb in ("get", "list", "patch") for kind in _WORKLOADS),
        "list persistentvolumeclaims",
    ),
    "backups verify --restore": (
        *("create backups/verify.decube", "create backups/restore.decube"),
        *("get backups.decube", "create pods"),
    ),
    "backups verify": ("create backups/verify.decube", "get backups.decube"),
    "backups delete": ("delete backups.decube", "get backups.decube"),
    "backups schedule": ("list backups/schedule.decube",),
    "backups schedule CRON": ("update backups/schedule.decube", "list backups/schedule.decube"),
    "backups schedule --off": ("delete backups/schedule.decube", "list backups/schedule.decube"),
    "volumes move": _MOVE,
    "volumes recover": (*_MOVE, "create backups/restore.decube"),
    "volumes list --deleted": ("list persistentvolumeclaims",),
    "volumes undelete": ("list persistentvolumeclaims", "create persistentvolumeclaims"),
    "volumes remove CLAIM": ("list persistentvolumeclaims", "delete persistentvolumeclaims"),
    "kv get": ("list keys.decube", "get keys.decube"),
    "kv del": ("deletecollection keys.decube",),
    "kv compact": ("create compactions.decube",),
    "kv alarm list": ("list alarms.decube",),
    "kv alarm disarm": ("deletecollection alarms.decube",),
    "replication status": ("get replication.decube",),
    "replication promote": ("update replication.decube",),
    "replication demote": ("update replication.decube",),
    "login": ("create selfsubjectreviews.authentication.k8s.io",),
    "login --web": ("create selfsubjectreviews.authentication.k8s.io",),
    "whoami": ("create selfsubjectreviews.authentication.k8s.io",),
    "access off": ("update access.decube",),
    "access tokens create": ("create tokens.decube", "get nodeinfo.decube"),
    "access tokens create --signed": ("create signedtokens.decube",),
    "access tokens list": ("list tokens.decube",),
    "access tokens revoke": ("delete tokens.decube",),
    "access can-i": ("create selfsubjectaccessreviews.authorization.k8s.io",),
    "access who-can": ("create subjectaccessreviews.authorization.k8s.io",),
    "access grant": ("create clusterrolebindings.rbac.authorization.k8s.io",),
    "access revoke": ("delete clusterrolebindings.rbac.authorization.k8s.io",),
    "access apply": ("update clusterroles.rbac.authorization.k8s.io",),
    "access get": ("list clusterroles.rbac.authorization.k8s.io",),
    "access delete": ("delete clusterroles.rbac.authorization.k8s.io",),
}
"""The permissions of each command that needs one from REST."""


def routes(*, optional: bool = False) -> list[tuple[str, str, RoutePermission]]:
    """Return method, path and permission of the routes of `endpoints`."""
    declared = (endpoint.route for endpoint in endpoints(optional=optional))
    return [(route.method, route.template, route.permission) for route in declared]


def endpoints(*, optional: bool = False) -> list[Endpoint]:
    """Return the REST endpoints; `optional` adds the disabled ones."""
    streams = RestStreams(drain=Drain(), bookmark_interval_s=1.0)
    extra = [LegacyNodeHeartbeatRoutes(_NOTHING, _NOTHING, SystemClock())] if optional else []
    all_routes = [part.rest_routes(streams) for part in parts(optional=optional)]
    return [
        endpoint
        for part_routes in filter(None, (*all_routes, RestRoutes(*extra, DocsRoutes("", ()))))
        for endpoint in part_routes.endpoints
    ]


def calls() -> dict[str, GrpcCall]:
    """Return all gRPC calls."""
    return {name: call for part in parts() for name, call in part.grpc_methods().items()}


def least_role(permission: Permission) -> str:
    """Return the built-in role with the fewest rules that allows something."""
    if permission == PUBLIC:
        return "everybody"
    if _allows(_rules_of("system:basic-user"), permission):
        return "every user"
    return next(
        (role for role in ("view", "edit", "admin") if _allows(_rules_of(role), permission)),
        "cluster-admin",
    )


def permission_in(text: str) -> Permission:
    """Read `create leases.decube`."""
    verb, _, resource = text.partition(" ")
    kind, _, group = resource.partition(".")
    return Permission(verb, kind, group)  # type: ignore[arg-type]  # a verb of the table


def permissions_page(notice: str, cluster_endpoints: list[Endpoint]) -> str:
    """Return docs/reference/permissions.md."""
    rest = [
        (f"`{method} {path}`", needed.permission)
        for method, path, needed in sorted(
            routes(optional=True), key=lambda route: (route[1], route[0])
        )
    ]
    grpc = [(f"`{name}`", call.permission) for name, call in sorted(calls().items())]
    return _HEAD.format(notice=notice) + "".join(
        (
            "\n## Commands\n\n",
            _HEADER.format("command"),
            *(_command_row(name, needed) for name, needed in COMMANDS.items()),
            "\n## REST\n\n",
            _HEADER.format("route"),
            *(_row(title, permission) for title, permission in rest),
            "\n## Cluster API\n\n",
            "[These routes](cluster-api.md) check their users also without access control.\n\n",
            _HEADER.format("route"),
            *(_cluster_row(endpoint.route) for endpoint in cluster_endpoints),
            "\n## gRPC\n\n",
            _HEADER.format("call"),
            *(_row(title, permission) for title, permission in grpc),
        )
    )


_HEADER: Final = "| {} | needs | lowest role |\n|---|---|---|\n"
_HEAD: Final = """# Permissions

{notice}
What each command, route and call needs while [access control](../operate/access.md) is on, as a
verb and a resource with its API group. The last column is the least privileged built-in role that
has this permission. `decube access can-i VERB RESOURCE` checks your own. Entries marked with † need
it even without access control, in [guarded mode](../operate/access.md#guarded-mode).

A route that can watch needs the verb `watch` for that. `decube kv` uses the etcd port, and the REST
API only to find it. An executor needs no role: its token authorizes calls for its own name.
`decube jobs run --wait` also needs what `jobs logs` needs, and a job can be
[restricted to groups](../guides/jobs.md#who-may-run-a-job). Commands such as `decube get` need the
permissions for the Kubernetes objects that they read and change, and so does
[`decube backups restore`](backup-reference.md#permissions-for-backups).
"""


def _row(title: str, permission: Permission) -> str:
    needed = "-" if permission == PUBLIC else f"`{Attributes(permission)}`"
    role = "the executor itself" if permission == WORK else least_role(permission)
    return f"| {title} | {needed} | {role}{' †' if is_guarded(permission) else ''} |\n"


def _cluster_row(route: Route) -> str:
    needed = route.permission
    role = "cluster-admin" if needed.kind == "cluster-admin" else "-"
    if needed.kind == "role" and needed.admits is None:
        role = least_role(needed.permission)
    return f"| `{route.method} {route.template}` | {needed} | {role} |\n"


def _command_row(name: str, needed: tuple[str, ...]) -> str:
    order = ("everybody", "every user", "view", "edit", "admin", "cluster-admin")
    role = max((least_role(permission_in(text)) for text in needed), key=order.index)
    role += " †" if any(map(is_guarded, map(permission_in, needed))) else ""
    return f"| `decube {name}` | {', '.join(f'`{text}`' for text in needed)} | {role} |\n"


def parts(*, optional: bool = False) -> tuple[Part, ...]:
    """Return the parts that have routes or calls, without a store."""
    unreadable, metrics = UnreadableRows(), CollectorRegistry()
    control = AccessControl(_NOTHING, _NOTHING, unreadable, AccessSettings(), _NOTHING)
    with TemporaryDirectory() as directory:
        snapshots = SnapshotsPart(
            _NOTHING, SnapshotSettings(), Path(directory), metrics, ServerRole()
        )
        jobs = jobs_parts(
            JobsNeeds(
                parse_quantity=int,
                withdraw_grants=lambda _: asyncio.sleep(0),
                store=_NOTHING,
                unreadable=unreadable,
                settings=Settings(jobs=JobsSettings(proctor_api=optional)),
                data_directory=Path(directory),
                metrics=metrics,
                guard=control,
                keyring=cast("Any", SimpleNamespace(identity=_NOTHING)),
                kubernetes_secrets=_NOTHING,
                is_leader=_NOTHING,
            )
        )
    return (
        NodePart(_NOTHING, metrics),
        PodsPart(_NOTHING, unreadable),
        LeasesPart(_NOTHING, unreadable),
        KeysPart(_NOTHING, control),
        MaintenancePart(_NOTHING, {}, metrics),
        snapshots,
        LocationCheck(_NOTHING),
        ReplicationPart(_NOTHING, None, _NOTHING, metrics),
        AccessPart(_NOTHING, unreadable, control, "embedded"),
        LocalAccessPart(control, _NOTHING),
        *jobs,
        *(
            [
                ConnectionDetailsPart(_NOTHING, _NOTHING, Path(), _NOTHING, signs_rest=False),
                KeyRotationPart(_NOTHING),
                LocationPart(_NOTHING, _NOTHING, _NOTHING),
            ]
            if optional
            else []
        ),
        EtcdClustersPart(_NOTHING),
        ProblemsPart((), (), control),
        AlertsPart(cast("Any", SimpleNamespace(store=_NOTHING, keyring=_NOTHING))),
        WebPart(_NOTHING, _NOTHING, control),
    )


def _allows(rules: Iterator[Rule], permission: Permission) -> bool:
    return RuleSet(rules).allows(Attributes(permission))


def _rules_of(name: str) -> Iterator[Rule]:
    """Return the rules of a built-in role, with those of the roles that it collects."""
    for role in BUILT_IN_ROLES:
        if role.metadata.name == name:
            yield from role.rules or ()
        elif _LABEL.format(name) in role.metadata.labels:
            yield from _rules_of(role.metadata.name)
