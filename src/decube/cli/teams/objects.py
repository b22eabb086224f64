"""The objects of a team, in the order of their writes: its Namespace, limits, policy and grants."""

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final, NamedTuple, cast

from decube.cli.orchestrator.apply import describe_apply_result, get_or_none
from decube.cli.teams import limits
from decube.kit.clock import SystemClock
from decube.kit.errors import Conflict, Invalid, Unavailable
from decube.kube import kinds
from decube.kube.metadata import annotations_of, is_terminating, labels_of
from decube.kube.resource_lists import OBJECT_BYTES
from decube.kube.teams.fallback import is_fallback
from decube.kube.teams.network import NETWORK_ANNOTATION, POLICY_NAME, team_policy
from decube.kube.teams.policy import TEAM_LABEL, Team, annotation_key, parse_team
from decube.kube.validation.formats import dns_label_error

if TYPE_CHECKING:
    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.resource import Object
    from decube.kube.api import ResourceQuota
    from decube.kube.kinds import ResourceKind

POD_SECURITY: Final = "pod-security.kubernetes.io/enforce"
_RBAC: Final = "rbac.authorization.k8s.io"
_APPLY: Final = "?fieldManager=decube-teams&force=true"
"""With the manager of `decube apply`, a file with the same Namespace would remove the labels."""
_OPTIONS: Final = {
    "hosts": "host",
    "tolerations": "toleration",
    "priority_classes": "priority-class",
    "ingress_annotations": "ingress-annotation",
}
_QUOTA_WAIT_S: Final = 30.0
_POLL_S: Final = 0.1


class TeamChange(NamedTuple):
    """What the user has asked for. All else stays as it is."""

    name: str
    lists: Mapping[str, Sequence[str]]
    """By the fields of `Team`."""
    hard: Mapping[str, str]
    pod_security: str | None
    role: str
    subjects: Sequence[tuple[str, str]]
    """The kind and name of each."""
    network: str | None = None


class TeamObject(NamedTuple):
    """An object to apply, and its stored version."""

    kind: ResourceKind
    desired: Object
    stored: Object | None

    @property
    def reference(self) -> str:
        """The type and name, as in `namespace/shop`."""
        return f"{self.kind.singular}/{self.desired['metadata']['name']}"

    async def apply(self, api: KubernetesClient, *, dry_run: bool) -> str:
        """Apply the object, and return `created`, `configured` or `unchanged`."""
        metadata = self.desired["metadata"]
        path = self.kind.path(metadata.get("namespace", ""), metadata["name"]) + _APPLY
        path += "&dryRun=All" * dry_run
        media_type = "application/apply-patch+yaml"
        applied = await api.call("PATCH", path, self.desired, media_type=media_type)
        stored = self.stored and {**self.stored, "status": None}
        return describe_apply_result(stored, {**cast("Object", applied), "status": None})


async def plan_team(api: KubernetesClient, change: TeamChange) -> tuple[Team, list[TeamObject]]:
    """Return a team and its objects, the Namespace first. Raises `Invalid` and `Conflict`."""
    name = change.name
    if problem := dns_label_error(name):
        raise Invalid(f'"{name}" cannot be the name of a namespace: {problem}', field="name")
    namespace = await get_or_none(api, kinds.NAMESPACES.path("", name))
    if namespace and is_terminating(namespace):
        raise Conflict(f"the namespace {name} is being deleted", hint="try again when it is gone")
    stored = annotations_of(namespace) if namespace else {}
    team = _changed_team(change, stored)
    is_restricted = namespace and labels_of(namespace).get(POD_SECURITY) == "restricted"
    labels = {
        TEAM_LABEL: "true",
        POD_SECURITY: change.pod_security or ("restricted" if is_restricted else "baseline"),
        f"{POD_SECURITY}-version": "latest",
    }
    # An omitted annotation would stay if another field manager has set it.
    emptied = {key: "" for key in map(annotation_key, _OPTIONS) if key in stored}
    annotations = emptied | team.annotations()
    is_new = namespace is None or TEAM_LABEL not in labels_of(namespace)
    network = change.network or stored.get(NETWORK_ANNOTATION, "isolated" if is_new else "")
    if network:
        annotations[NETWORK_ANNOTATION] = network
    metadata = {"name": name, "labels": labels, "annotations": annotations}
    objects = [TeamObject(kinds.NAMESPACES, _manifest(kinds.NAMESPACES, metadata), namespace)]
    objects += await _plan_limits(api, change)
    if network == "isolated":
        policy = await _plan_policy(api, name)
        if change.network or policy.stored is None:  # The team may have admitted more.
            objects.append(policy)
    if change.subjects:
        objects.append(await _plan_binding(api, change))
    return team, objects


def _changed_team(change: TeamChange, annotations: Mapping[str, str]) -> Team:
    lists = {field: annotations.get(annotation_key(field), "") for field in _OPTIONS}
    lists |= {field: ",".join(entries) for field, entries in change.lists.items() if entries}
    team = parse_team(change.name, lists)
    for field, entry, problem in team.invalid_entries():
        raise Invalid(f'--{_OPTIONS[field]} "{entry}": {problem}', field=_OPTIONS[field])
    return team


async def _plan_limits(api: KubernetesClient, change: TeamChange) -> list[TeamObject]:
    quotas, ranges = kinds.RESOURCE_QUOTAS, kinds.LIMIT_RANGES
    quota = await get_or_none(api, quotas.path(change.name, limits.NAME))
    limit_range = await get_or_none(api, ranges.path(change.name, limits.NAME))
    metadata = {"name": limits.NAME, "namespace": change.name}
    spec = limits.quota_spec(change.hard, quota["spec"].get("hard", {}) if quota else {})
    defaults = limits.limit_range_spec(spec["hard"])
    # The defaults come first, or the quota would reject pods in between.
    return [
        TeamObject(ranges, _manifest(ranges, metadata, spec=defaults), limit_range),
        TeamObject(quotas, _manifest(quotas, metadata, spec=spec), quota),
    ]


async def _plan_policy(api: KubernetesClient, name: str) -> TeamObject:
    stored = await get_or_none(api, kinds.NETWORK_POLICIES.path(name, POLICY_NAME))
    if stored and not is_fallback(stored):
        raise Conflict(
            f"{name} has a NetworkPolicy of its own with the name {POLICY_NAME}",
            hint="give it another name, or keep it with --network open",
        )
    return TeamObject(kinds.NETWORK_POLICIES, team_policy(name), stored)


async def open_network(api: KubernetesClient, name: str, *, dry_run: bool) -> bool:
    """Delete the policy that isolates a team, and return whether there was one."""
    path = kinds.NETWORK_POLICIES.path(name, POLICY_NAME)
    if not ((stored := await get_or_none(api, path)) and is_fallback(stored)):
        return False
    await api.call("DELETE", path + "?dryRun=All" * dry_run)
    return True


async def _plan_binding(api: KubernetesClient, change: TeamChange) -> TeamObject:
    """Add the subjects to the binding that `decube access grant` and `revoke` use too."""
    kind = kinds.ROLE_BINDINGS
    metadata = {"name": f"granted:{change.role}", "namespace": change.name}
    stored = await get_or_none(api, kind.path(change.name, metadata["name"]))
    subjects = list(stored.get("subjects") or ()) if stored else []
    for subject_kind, name in change.subjects:
        if (subject := {"kind": subject_kind, "apiGroup": _RBAC, "name": name}) not in subjects:
            subjects.append(subject)
    if stored:  # A revocation in the meantime must not be undone.
        metadata["resourceVersion"] = stored["metadata"]["resourceVersion"]
    role = {"apiGroup": _RBAC, "kind": "ClusterRole", "name": change.role}
    return TeamObject(kind, _manifest(kind, metadata, roleRef=role, subjects=subjects), stored)


def _manifest(kind: ResourceKind, metadata: Mapping[str, Any], **fields: object) -> Object:
    return {"apiVersion": kind.api_version, "kind": kind.kind, "metadata": metadata, **fields}


async def wait_until_quota_is_enforced(api: KubernetesClient, namespace: str) -> ResourceQuota:
    """Return a team's quota once its status is current. Raises `Unavailable`."""
    clock = SystemClock()
    deadline_s = clock.monotonic_s() + _QUOTA_WAIT_S
    while True:
        quota = await api.get(kinds.RESOURCE_QUOTAS, namespace, limits.NAME)
        status = quota.get("status", {})
        if status.get("hard") == quota["spec"]["hard"] and OBJECT_BYTES in status.get("used", {}):
            return quota
        if clock.monotonic_s() >= deadline_s:
            raise Unavailable(
                f"the quota of {namespace} is not enforced yet, so nobody was granted a role",
                hint="all servers need a release with `decube teams`, and `decube health` shows "
                "whether their controllers work; then run the command again",
            )
        await clock.sleep(_POLL_S)
