"""Makes the changes of a plan as their user, through the API's authorization and admission."""

from __future__ import annotations

import asyncio
import itertools
from typing import TYPE_CHECKING, Final, cast

import msgspec

from decube.access.users import User
from decube.apiserver.auth.write_checks import attach_write_checks
from decube.apiserver.handlers.deletes import EvictionHandler
from decube.apiserver.handlers.scale import ScaleHandler
from decube.apiserver.http.request_info import ResourceRequest
from decube.apiserver.plans.permissions import delegated_permission
from decube.kit.text import count_of
from decube.kube import kinds
from decube.kube.drain.selection import EVICT_ALL, decide
from decube.kube.errors import StatusError, bad_request, ignore_status, not_found
from decube.kube.metadata import annotations_of, key_of, name_of, uid_of
from decube.kube.resource_lists import parse_resources
from decube.model.https import ISSUER_KEY
from decube.plans.manifests import comparable_json, without_string_data
from decube.plans.sandbox.advice import ManifestAdvice
from decube.plans.sandbox.coverage import describe_contents, describe_unreadable, find_unexamined
from decube.plans.sandbox.failovers import lose_machine
from decube.plans.sandbox.helm import take_over
from decube.plans.sandbox.machines import copy_resource_slices, model_node, new_nodes
from decube.plans.sandbox.subjects import new_subject
from decube.plans.sandbox.volume_moves import move_volume, switch_to_copies
from decube.plans.types import (
    AddMachines,
    Apply,
    Change,
    Delete,
    Drain,
    Entry,
    HelmApply,
    LoseMachine,
    Scale,
    Subject,
    Update,
)
from decube.registry.apply import server_side_apply
from decube.registry.decoding import decode_request_object
from decube.registry.options import DeleteOptions, WriteOptions
from decube.registry.scale import to_scale_subresource

if TYPE_CHECKING:
    from collections.abc import Sequence

    from decube.kube.kinds import ResourceKind
    from decube.kube.metadata import Object, ObjectKey
    from decube.plans.sandbox.control_plane import ControlPlane
    from decube.plans.sandbox.tracking import ClusterTracker
    from decube.plans.types import Category, Identity, Severity, VolumeMove

_DRAIN_S_MAX: Final = 600
_DRAIN_RETRY_S: Final = 5
_EVICTION_S: Final = 0.02
"""Evictions take time, so the scheduler gets the replacements one by one and not by priority."""
_BETWEEN_CHANGES_S: Final = 0.002
_SETTLED_S: Final = 15
"""Longer than the scheduler's backoff."""
_SETTLE_S_MAX: Final = 600
_ESTABLISH_S: Final = 0.5
_FIRST_KINDS: Final = ("Namespace", "CustomResourceDefinition")
_BUDGET_PREFIX: Final = "The disruption budget "


class ChangeMaker:
    """Makes changes one by one. `entries` has their direct results; a rejection stops no other."""

    def __init__(self, plane: ControlPlane, tracker: ClusterTracker, identity: Identity) -> None:
        self.entries: list[Entry] = []
        self._plane, self._tracker = plane, tracker
        self._user = User(
            name=identity.name,
            groups=identity.groups,
            uid=identity.uid,
            extra=tuple(identity.extra.items()),
            method="internal",
        )
        self._advice = ManifestAdvice(plane)
        self._namespaces: set[str] = set()
        self._index = 0
        self._subject = new_subject(kinds.NODES)

    async def make(self, changes: Sequence[Change]) -> None:
        """Make the changes in their order, but Namespaces and definitions first.

        Like an operator, it lets pods settle after adding machines, and before it takes some away.
        """
        await self._plane.authorizer.wait_until_ready()
        previous: Change | None = None
        for self._index, change in sorted(
            enumerate(changes), key=lambda item: not _comes_first(item[1])
        ):
            if previous is not None and _waits_between(previous, change):
                await self._wait_until_settled()
            previous = change
            try:
                await self._make(change)
            except StatusError as error:
                is_summed_up = isinstance(change, Apply) and self._advice.note_missing_namespace(
                    self._subject, error, self._index
                )
                if not is_summed_up:
                    self._record("rejected", "harm", error.reason, f"is rejected: {error.message}")
            await asyncio.sleep(_BETWEEN_CHANGES_S)
        self.entries += self._advice.entries()

    async def _wait_until_settled(self) -> None:
        end_s = self._plane.clock.monotonic_s() + _SETTLE_S_MAX
        await self._tracker.wait_until_quiet(_SETTLED_S, end_s)

    async def _make(self, change: Change) -> None:
        match change:
            case Apply():
                await self._apply(change)
            case Delete():
                await self._delete(change)
            case Scale():
                await self._scale(change)
            case Drain():
                await self._drain(change.node, change.moves)
            case LoseMachine():
                self._require_node(change.node, "get")
                self._record("node", "info", "Lost", "is lost")
                lose_machine(self._plane, self._tracker, change.node, self.entries)
            case AddMachines():
                await self._add_machines(change)

    def _record(self, category: Category, severity: Severity, reason: str, message: str) -> None:
        entry = Entry(
            subject=self._subject,
            category=category,
            severity=severity,
            reason=reason,
            message=message,
            change=self._index,
        )
        self.entries.append(entry)

    def _authorize(self, target: ResourceRequest) -> WriteOptions:
        """Return the options of a write that the user may make. Raises `StatusError`."""
        plane, options = self._plane, WriteOptions(manager="decube", subresource=target.subresource)
        plane.access.authorize(self._user, target)
        attach_write_checks(options, self._user, target, plane.access, plane.escalation)
        return options

    async def _apply(self, change: Apply) -> None:
        manifest, plane = change.manifest, self._plane
        metadata = manifest.get("metadata")
        metadata = {**metadata} if isinstance(metadata, dict) else {}
        api_version, kind_name = str(manifest.get("apiVersion")), str(manifest.get("kind"))
        namespace, name = str(metadata.get("namespace") or "default"), metadata.get("name")
        group = api_version.rpartition("/")[0]
        self._subject = Subject(kind=kind_name, resource="", group=group, name=str(name or ""))
        kind = plane.caches.catalogue.resolve_group_version_kind(api_version, kind_name)
        if kind is None and plane.settings.is_foreign:
            self._record("unknown", "warning", "NotPlanned", "is of a kind that DeCube lacks")
            return
        if kind is None or "patch" not in kind.verbs:
            raise StatusError("NotFound", f"the cluster has no kind {kind_name} in {api_version}")
        if not isinstance(name, str) or not name:
            raise bad_request("metadata.name is missing")
        if not kind.is_namespaced:
            namespace = ""
            metadata.pop("namespace", None)
        self._subject = new_subject(kind, namespace, name)
        verb = "update" if isinstance(change, Update) else "patch"
        target = ResourceRequest(kind, verb, namespace, name)
        is_delegated = delegated_permission(change, target, plane.access, self._user)
        options = WriteOptions() if is_delegated else self._authorize(target)
        options.manager, options.is_forced = change.field_manager, change.force_conflicts
        options.validation = "Strict"
        manifest = {**manifest, "metadata": metadata}
        if plane.settings.is_foreign:
            manifest = self._without_unknown_fields(kind, manifest)
        await plane.caches.wait_until_synced(kind)
        old = plane.get(kind, namespace, name)
        if old and isinstance(change, HelmApply):
            await take_over(plane, kind, old, change)
        send = self._send_update if isinstance(change, Update) else self._send_apply
        await send(kind, (namespace, name), manifest, options)
        new = plane.get(kind, namespace, name)
        self._advice.note_replicas(self._subject, old, new, change)
        if old is None or new is None or comparable_json(old) != comparable_json(new):
            self._record_write(kind, old, new, options)
        is_tighter = kind is kinds.RESOURCE_QUOTAS and _is_tighter_quota(old or {}, new or {})
        if is_tighter or (old is None and _comes_first(change)):
            await asyncio.sleep(_ESTABLISH_S)

    def _record_write(
        self, kind: ResourceKind, old: Object | None, new: Object | None, options: WriteOptions
    ) -> None:
        reason, unknowns = "Created" if old is None else "Configured", self._plane.unknowns
        self._record("object", "info", reason, f"is {reason.lower()}")
        for warning in dict.fromkeys(options.warnings):
            self._record("object", "warning", "AdmissionWarning", warning)
        self._note_limits(kind, old, new)
        if kind is kinds.CRON_JOBS:
            unknowns.add(self._subject, "LaterRuns", "has runs that are not planned")
        elif kind is kinds.INGRESSES and ISSUER_KEY in annotations_of(new or {}):
            unknowns.add(self._subject, "CertificateAssumed", "is assumed to get its certificate")
        elif old and kind in (kinds.CONFIG_MAPS, kinds.SECRETS):
            unknowns.add(self._subject, "ValuesAssumed", "is assumed to have values that work")

    async def _send_update(
        self, kind: ResourceKind, key: ObjectKey, manifest: Object, options: WriteOptions
    ) -> None:
        obj = decode_request_object(kind, manifest, options)

        def replace(stored: Object) -> Object:
            # The copy has its own versions.
            kept = {name: stored["metadata"][name] for name in ("resourceVersion", "name")}
            scope = {"namespace": key[0]} if key[0] else {}
            return {**obj, "metadata": {**obj["metadata"], **kept, **scope}}

        await self._plane.registry.update(kind, key, replace, options)

    async def _send_apply(
        self, kind: ResourceKind, key: ObjectKey, manifest: Object, options: WriteOptions
    ) -> None:
        registry = self._plane.registry
        if kind is kinds.SECRETS and (moved := without_string_data(manifest)) is not manifest:
            with ignore_status("Conflict"):  # `stringData` replaces the values of other managers.
                await server_side_apply(registry, kind, key, moved, options)
                return
        await server_side_apply(registry, kind, key, manifest, options)

    def _without_unknown_fields(self, kind: ResourceKind, manifest: Object) -> Object:
        options = WriteOptions(validation="Warn")
        known = decode_request_object(kind, manifest, options)
        if not options.warnings:
            return manifest
        message = f"is planned without what DeCube does not know: {', '.join(options.warnings)}"
        self._plane.unknowns.add(self._subject, "UnknownFields", message)
        return cast("Object", _only_fields_of(known, manifest))

    def _note_limits(self, kind: ResourceKind, old: Object | None, new: Object | None) -> None:
        """Record what the plan does not examine about a write."""
        for reason, message in find_unexamined(kind, old, new):
            self._record("unknown", "warning", reason, message)
        subject = self._subject
        namespace = subject.name if kind is kinds.NAMESPACES else subject.namespace
        if namespace not in self._namespaces and (old or kind is not kinds.NAMESPACES):
            self._namespaces.add(namespace)
            if message := describe_unreadable(self._plane, namespace):
                self._record("unknown", "warning", "NotReadable", message)

    def _resolve(self, change: Delete | Scale, verb: str) -> ResourceRequest:
        group, resource, name = change.group, change.resource, change.name
        self._subject = Subject(kind=resource, resource=resource, group=group, name=name)
        versions = self._plane.caches.catalogue.versions_of_resource(group, resource)
        if not versions or verb not in versions[0].verbs:
            raise StatusError("NotFound", f"the cluster cannot {verb} {resource}")
        namespace = (change.namespace or "default") if versions[0].is_namespaced else ""
        self._subject = new_subject(versions[0], namespace, name)
        return ResourceRequest(versions[0], verb, namespace, name)

    async def _delete(self, change: Delete) -> None:
        target = self._resolve(change, "delete")
        options = DeleteOptions(propagation_policy=change.propagation)
        write_options = self._authorize(target)
        old = self._plane.get(target.kind, *target.key)
        if change.ignore_not_found and old is None:
            return
        contents = old and describe_contents(self._plane, target.kind, old)
        await self._plane.registry.delete(target.kind, *target.key, options, write_options)
        self._record("object", "info", "Deleted", "is deleted")
        if contents:
            self._record("object", "harm", "ContentsDeleted", contents)
        self._note_limits(target.kind, old, None)
        if target.kind is kinds.NAMESPACES and not self._plane.settings.is_foreign:
            message = "also loses its jobs and their runs, which the plan does not list"
            self._plane.unknowns.add(self._subject, "JobsNotPlanned", message)

    async def _scale(self, change: Scale) -> None:
        target = self._resolve(change, "patch")._replace(subresource="scale")
        options, registry, kind = self._authorize(target), self._plane.registry, target.kind
        if "scale" not in kind.subresources:
            raise bad_request(f"{kind.resource} cannot be scaled")
        old = to_scale_subresource(await registry.get(kind, *target.key), kind.custom)["spec"]
        patch = msgspec.json.encode({"spec": {"replicas": change.replicas}})
        handler = ScaleHandler(registry, self._plane.clock)
        await handler.update(target, patch, "application/merge-patch+json", options)
        if old["replicas"] != change.replicas:
            message = f"is scaled from {old['replicas']} to {change.replicas}"
            self._record("object", "info", "Scaled", message)
            self._note_limits(kind, None, None)

    def _require_node(self, name: str, verb: str) -> WriteOptions:
        self._subject = new_subject(kinds.NODES, "", name)
        options = self._authorize(ResourceRequest(kinds.NODES, verb, "", name))
        if self._plane.get(kinds.NODES, "", name) is None:
            raise not_found(kinds.NODES, name)
        return options

    async def _add_machines(self, change: AddMachines) -> None:
        self._subject = new_subject(kinds.NODES)
        self._authorize(ResourceRequest(kinds.NODES, "list"))
        plane, existing = self._plane, list(self._plane.objects(kinds.NODES))
        nodes = new_nodes(change, existing, plane.clock.now())
        for node in nodes:
            await plane.registry.create(kinds.NODES, node, WriteOptions())
        if model := model_node(change, existing):
            slices = plane.objects(kinds.RESOURCE_SLICES)
            for item in copy_resource_slices(slices, name_of(model), nodes):
                await plane.registry.create(kinds.RESOURCE_SLICES, item, WriteOptions())
        self._record("node", "info", "Added", f"get {count_of(len(nodes), 'new machine')}")

    async def _drain(self, node: str, moves: Sequence[VolumeMove]) -> None:
        options, plane = self._require_node(node, "patch"), self._plane
        self._authorize(ResourceRequest(kinds.PODS, "list"))
        revision = plane.store.revision
        await plane.registry.update(
            kinds.NODES,
            ("", node),
            lambda old: {**old, "spec": {**old.get("spec", {}), "unschedulable": True}},
            options,
        )
        for move in moves:
            self.entries.append(await move_volume(plane, move))
        is_changed, pods = plane.store.revision != revision, self._pods_to_evict(node)
        waiting = dict(pods)
        for waited_s in itertools.count(step=_DRAIN_RETRY_S):
            blocked = await self._evict(waiting)
            waiting = {key: pods[key] for key in blocked}
            left = [key for key, uid in pods.items() if self._uid_of_pod(key) == uid]
            if not left or waited_s >= _DRAIN_S_MAX:
                break
            await asyncio.sleep(_DRAIN_RETRY_S)
        if left:
            self._record("node", "harm", "DrainBlocked", "cannot be drained: pods stay on it")
            self._record_blocked_evictions(node, blocked)
            return
        self.entries += await switch_to_copies(plane, node)
        if is_changed or pods:
            self._record("node", "info", "Drained", "is drained")

    def _uid_of_pod(self, key: ObjectKey) -> str:
        pod = self._tracker.pods.get(kinds.PODS.key(*key))
        return pod.uid if pod else ""

    def _pods_to_evict(self, node: str) -> dict[ObjectKey, str]:
        pods = (
            self._plane.get(kinds.PODS, *kinds.PODS.parse_key(key))
            for key, pod in self._tracker.pods.items()
            if pod.node == node
        )
        return {
            key_of(pod): uid_of(pod)
            for pod in pods
            if pod and decide(pod, EVICT_ALL).action != "skip"
        }

    async def _evict(self, pods: dict[ObjectKey, str]) -> dict[ObjectKey, StatusError]:
        """Try to evict each pod, and return the errors. Raises `StatusError` if it is forbidden."""
        plane, errors = self._plane, {}
        handler = EvictionHandler(plane.keys, plane.registry, plane.clock)
        for key, uid in pods.items():
            target = ResourceRequest(kinds.PODS, "create", *key, "eviction")
            options = self._authorize(target)
            try:
                with ignore_status("NotFound"), ignore_status("Conflict"):
                    eviction = {"deleteOptions": {"preconditions": {"uid": uid}}}
                    await handler.handle(target, eviction, options)
            except StatusError as error:
                errors[key] = error
            else:
                await asyncio.sleep(_EVICTION_S)
        return errors

    def _record_blocked_evictions(self, node: str, errors: dict[ObjectKey, StatusError]) -> None:
        blockers = {}
        for (namespace, name), error in errors.items():
            cause = error.details.get("causes", [{}])[0].get("message", "")
            if cause.startswith(_BUDGET_PREFIX):
                budget, _, why = cause.removeprefix(_BUDGET_PREFIX).partition(" ")
                blockers[new_subject(kinds.POD_DISRUPTION_BUDGETS, namespace, budget)] = why
            else:
                blockers[new_subject(kinds.PODS, namespace, name)] = error.message
        self.entries += (
            Entry(
                subject=subject,
                category="budget",
                severity="harm",
                reason="EvictionBlocked",
                message=f"blocks the drain of {node}: {why}",
            )
            for subject, why in blockers.items()
        )


def _comes_first(change: Change) -> bool:
    return isinstance(change, Apply) and change.manifest.get("kind") in _FIRST_KINDS


def _is_tighter_quota(old: Object, new: Object) -> bool:
    """Return whether a quota has a new or lower limit.

    A limit applies only once a controller has copied it to the status. Whether that happens before
    the next change is a race, so a plan assumes the worse result.
    """
    before, after = (parse_resources(quota.get("spec", {}).get("hard")) for quota in (old, new))
    return any(name not in before or hard.nano < before[name].nano for name, hard in after.items())


def _waits_between(first: Change, second: Change) -> bool:
    is_another_step = type(first) is not type(second)
    return is_another_step and (
        isinstance(first, AddMachines) or isinstance(second, Drain | LoseMachine)
    )


def _only_fields_of(known: object, sent: object) -> object:
    """Return what was sent, without the fields that decoding has dropped."""
    if isinstance(sent, dict) and isinstance(known, dict):
        return {name: _only_fields_of(known[name], sent[name]) for name in sent if name in known}
    if isinstance(sent, list) and isinstance(known, list):
        return list(map(_only_fields_of, known, sent, strict=False))
    return sent
