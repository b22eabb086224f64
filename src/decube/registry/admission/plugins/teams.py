"""The admission plugin for the namespaces of teams. `teams/` has its rules.

As with Pod Security, only pods are rejected, and workloads get warnings. An Ingress from before the
team is checked at the next change of its rules or annotations, so that it can still be deleted.

Host names are compared in the watch caches. The transaction requires that no team has changed
since, and for a team's new host names also no Ingress, so two servers cannot both give one away.
The same holds for the host of the published web page.
"""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING, Final, cast

from decube.kit.offload import offload
from decube.kube.docker.compose_networks import SHARED_NAMES
from decube.kube.errors import forbidden, invalid
from decube.kube.field_errors import FieldErrorList
from decube.kube.kinds import INGRESSES, LIMIT_RANGES, NAMESPACES, PODS
from decube.kube.metadata import annotations_of, controller_of, name_of, namespace_of
from decube.kube.namespaces import SYSTEM_NAMESPACES
from decube.kube.node_users import node_name_of_user
from decube.kube.pods import TEAM_ANNOTATION, init_and_regular_containers
from decube.kube.teams import ingresses, pods
from decube.kube.teams.policy import TEAM_LABEL, Team, annotation_key, team_of
from decube.model import https
from decube.registry.admission.plugins import published_host
from decube.registry.admission.plugins.pod_security import POD_SECURITY_KINDS, pod_or_template_of
from decube.registry.admission.plugins.priority import priority_of_class
from decube.registry.cpu_cost import estimate_validation_cpu_cost
from decube.registry.reservations import TEAMS_VERSION_KEY
from decube.registry.storage.rows import decode_stored_object
from decube.registry.storage.transactions import ExtraTxnOperations
from decube.store.types import KeyRange, Put

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from decube.kube.api import Ingress, Pod
    from decube.kube.metadata import Object
    from decube.registry.admission.attributes import AdmissionAttributes
    from decube.registry.cache.listers import ObjectLister

TEAM_KINDS: Final = POD_SECURITY_KINDS | {INGRESSES.group_resource}
_LABEL_BYTES: Final = f'"{TEAM_LABEL}"'.encode()
_TEAMS: Final = KeyRange(TEAMS_VERSION_KEY)
_INGRESSES: Final = KeyRange.prefix(INGRESSES.key_prefix.encode())
_WEB_INGRESS: Final = KeyRange(INGRESSES.key(https.NAMESPACE, https.WEB_INGRESS))
_VIOLATIONS_MAX: Final = 10


async def set_team_pod_defaults(attributes: AdmissionAttributes, listers: ObjectLister) -> None:
    """Mark a team's pod, drop its raw sockets, and fit its resources to the default limits."""
    if attributes.new is None or await _read_team(attributes.namespace, listers) is None:
        return
    spec, metadata = cast("Pod", attributes.new)["spec"], attributes.new["metadata"]
    if attributes.old is None or TEAM_ANNOTATION in annotations_of(attributes.old):
        metadata["annotations"] = {**annotations_of(attributes.new), TEAM_ANNOTATION: "true"}
    if attributes.old is not None:
        pods.keep_raw_sockets_dropped(spec, attributes.old["spec"])
        return
    for container in init_and_regular_containers(spec):
        pods.drop_raw_sockets(container)
    default_limits: dict[str, str] = {}
    for limit_range in await listers.list_objects(LIMIT_RANGES, attributes.namespace):
        for limit in limit_range["spec"].get("limits") or ():
            default_limits = limit.get("default", {}) | default_limits
    weight = await estimate_validation_cpu_cost(PODS, attributes.new)
    await offload(weight, pods.fit_default_resources, spec, default_limits)


async def drop_shared_names_of_team(attributes: AdmissionAttributes, listers: ObjectLister) -> None:
    """Keep a team's Service from taking names that the pods of other namespaces resolve."""
    service = attributes.new
    if service is None or SHARED_NAMES not in annotations_of(service):
        return
    if await _read_team(attributes.namespace, listers):
        kept = {key: text for key, text in annotations_of(service).items() if key != SHARED_NAMES}
        service["metadata"]["annotations"] = kept
        attributes.options.add_warnings(["the networks of a team do not leave its namespace"])


async def validate_team_rules(
    attributes: AdmissionAttributes, item: Object, listers: ObjectLister
) -> None:
    """Validate an object of `TEAM_KINDS`. Raises `StatusError`."""
    if attributes.kind is NAMESPACES:
        await _validate_namespace(attributes, item, listers)
    elif attributes.kind is INGRESSES:
        await _validate_ingress(attributes, cast("Ingress", item), listers)
    elif team := await _read_team(attributes.namespace, listers):
        message = await _describe_pod_violations(attributes, item, team, listers)
        if message and attributes.kind is PODS:
            raise forbidden(PODS, attributes.name, f"violates {message}")
        if message:
            attributes.options.add_warnings([f"its pods would violate {message}"])


async def _read_team(namespace: str, listers: ObjectLister) -> Team | None:
    row = await listers.get_with_read_your_writes(NAMESPACES, "", namespace)
    if row is None or _LABEL_BYTES not in row.value:
        return None
    return team_of(decode_stored_object(NAMESPACES, row.value, 0))


def _describe_violations(team: Team, violations: Iterable[str]) -> str:
    details = "; ".join(dict.fromkeys(islice(violations, _VIOLATIONS_MAX)))
    return details and f'the rules of the team "{team.name}": {details}'


async def _describe_pod_violations(
    attributes: AdmissionAttributes, item: Object, team: Team, listers: ObjectLister
) -> str:
    pod, user = pod_or_template_of(attributes.kind, item), attributes.options.user
    spec, owner = pod["spec"], controller_of(item)
    if user is not None and node_name_of_user(user):
        return ""  # The mirror of a static pod, which runs anyway.
    if attributes.kind is PODS and attributes.old is not None:
        # Of the fields with rules, only this one can change.
        stored = {frozenset(old.items()) for old in attributes.old["spec"].get("tolerations", ())}
        added = (new for new in spec.get("tolerations", ()) if frozenset(new.items()) not in stored)
        return _describe_violations(team, pods.find_toleration_violations(added, team))
    if attributes.kind is not PODS:
        priority = await priority_of_class(spec.get("priorityClassName", ""), listers)
        spec = {**spec, "priority": priority}
    default_priority = await priority_of_class("", listers)
    is_daemon = attributes.kind.kind == "DaemonSet" or (
        user is None and owner is not None and owner["kind"] == "DaemonSet"
    )

    def find_violations() -> Iterator[str]:
        if spec.get("nodeName"):
            yield "nodeName bypasses taints and cordons: use a nodeSelector"
        yield from pods.find_pod_violations(spec, team, default_priority, is_daemon=is_daemon)

    weight = await estimate_validation_cpu_cost(attributes.kind, item)
    return await offload(weight, _describe_violations, team, find_violations())


async def _validate_ingress(
    attributes: AdmissionAttributes, ingress: Ingress, listers: ObjectLister
) -> None:
    old = attributes.old
    if old and (old["spec"], annotations_of(old)) == (ingress["spec"], annotations_of(ingress)):
        return
    attributes.extra = await _check_published_host(ingress, listers)
    teams = await _list_teams(listers)
    weight = await estimate_validation_cpu_cost(INGRESSES, cast("Object", ingress))
    if own := teams.get(attributes.namespace):
        violations = ingresses.find_ingress_violations(ingress, own)
        if message := await offload(weight, _describe_violations, own, violations):
            raise forbidden(INGRESSES, attributes.name, f"violates {message}")
    elif hosts := [host for team in teams.values() for host in team.hosts]:
        if host := await offload(weight, ingresses.find_taken_host, ingress, hosts):
            reason = f'the host "{host}" would take requests from the namespace of a team'
            raise forbidden(INGRESSES, attributes.name, reason)
        if ingresses.has_rule_without_host(ingress):
            attributes.options.add_warnings(["a rule without a host also matches those of teams"])
    if teams:
        await _reject_ambiguous_backends(ingress, teams, listers)


async def _check_published_host(ingress: Ingress, listers: ObjectLister) -> ExtraTxnOperations:
    """Keep the web page's host to itself, and return the guard against concurrent claims."""
    same_teams = await listers.require_unchanged(NAMESPACES, _TEAMS)
    if published_host.is_web_ingress(ingress):
        same_ingresses = await listers.require_unchanged(INGRESSES, _INGRESSES)
        await published_host.require_no_rivals(ingress, listers)
        return ExtraTxnOperations((same_teams, same_ingresses))
    same_web = await listers.require_unchanged(INGRESSES, _WEB_INGRESS)
    await published_host.reject_rival(ingress, listers)
    return ExtraTxnOperations((same_teams, same_web))


async def _reject_ambiguous_backends(
    ingress: Ingress, teams: dict[str, Team], listers: ObjectLister
) -> None:
    """Reject an Ingress whose backend a controller would mix up with that of another namespace."""
    own, names = namespace_of(ingress), ingresses.qualified_backend_names(ingress)
    others = map(name_of, await listers.list_objects(NAMESPACES)) if own in teams else teams
    for other in others:
        shorter, longer = sorted(ingresses.dashed_name(f"{name}-") for name in (own, other))
        if other == own or not longer.startswith(shorter):
            continue
        for stored in await listers.list_objects(INGRESSES, other):
            if shared := names & ingresses.qualified_backend_names(stored):
                kind, name = min(shared)
                reason = (
                    f'an ingress controller would call a {kind} "{name}", like one of the '
                    f'namespace "{other}": rename it'
                )
                raise forbidden(INGRESSES, name_of(ingress), reason)


async def _list_teams(listers: ObjectLister) -> dict[str, Team]:
    teams = map(team_of, await listers.list_objects(NAMESPACES))
    return {team.name: team for team in teams if team is not None}


async def _validate_namespace(
    attributes: AdmissionAttributes, namespace: Object, listers: ObjectLister
) -> None:
    team, old = team_of(namespace), team_of(attributes.old) if attributes.old else None
    if team is None or team == old:
        return
    if team.name in SYSTEM_NAMESPACES:
        raise forbidden(NAMESPACES, team.name, "the system uses it, so it cannot be a team's")
    errors = FieldErrorList()
    for field, entry, problem in team.invalid_entries():
        errors.invalid(f"metadata.annotations[{annotation_key(field)}]", entry, problem)
    if errors:
        raise invalid(NAMESPACES, team.name, errors)
    added = [host for host in team.hosts if old is None or host not in old.hosts]
    compares = []
    if added:
        compares.append(await listers.require_unchanged(NAMESPACES, _TEAMS))
        compares.append(await listers.require_unchanged(INGRESSES, _INGRESSES))
        if conflict := await _find_host_conflict(team.name, added, listers):
            raise forbidden(NAMESPACES, team.name, conflict)
    attributes.extra = ExtraTxnOperations(tuple(compares), (Put(TEAMS_VERSION_KEY, b""),))


async def _find_host_conflict(namespace: str, hosts: list[str], listers: ObjectLister) -> str:
    """Return why a team cannot get host names; "" if no other namespace has or uses them."""
    for other in (await _list_teams(listers)).values():
        for taken in other.hosts if other.name != namespace else ():
            if ingresses.covers_host(hosts, taken) or any(
                ingresses.covers_host([taken], host) for host in hosts
            ):
                return f'the team "{other.name}" already has the host "{taken}"'
    for ingress in await listers.list_objects(INGRESSES):
        if namespace_of(ingress) != namespace and (
            host := ingresses.find_taken_host(ingress, hosts)
        ):
            return (
                f'the Ingress {namespace_of(ingress)}/{name_of(ingress)} uses the host "{host}": '
                "change or delete it first"
            )
    return ""
