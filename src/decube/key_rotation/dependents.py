"""Finds what keeps a rotation in its phase. It only reads, and works on every server.

Servers come first: until all have applied a phase, nobody else is asked to follow it.
"""

from __future__ import annotations

import base64
import math
import re
from collections import Counter
from datetime import datetime
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from decube.access.authentication.bearer_tokens.types import TOKENS, Token
from decube.access.users import EXECUTOR_PREFIX
from decube.apiserver.identity.account_tokens import is_token_of_earlier_key
from decube.apiserver.identity.cluster import ca_name_of, derive_cluster_ca
from decube.apiserver.identity.ingress import derive_ingress_ca
from decube.apiserver.identity.token_key import derive_token_signing_key
from decube.key_rotation import records
from decube.key_rotation.records import ServerReport, read_rows
from decube.keyring.confirmations import CONFIRMATIONS
from decube.keyring.keys import JOBS, KUBERNETES
from decube.keyring.phases import (
    Confirmation,
    Dependent,
    applied_annotation,
)
from decube.keyring.row import decode_keyring_ids, read_keyring_row
from decube.keyring.values import list_encrypted_values
from decube.kit.clock import SystemClock
from decube.kit.net.addresses import Address
from decube.kube.kinds import CONFIG_MAPS, NAMESPACES, NODES, PODS, SECRETS
from decube.kube.metadata import annotations_of, is_terminating, labels_of, name_of, namespace_of
from decube.kube.nodes import ready_condition_status
from decube.kube.service_accounts import ROOT_CA_CONFIG_MAP, TOKEN_SECRET_TYPE
from decube.model import https
from decube.objects.kind import ROOT

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from decube.apiserver.identity.ledger import CredentialUse
    from decube.key_rotation.context import RotationContext
    from decube.keyring.phases import KeyName
    from decube.keyring.rotation import Rotation
    from decube.kube.api import Node, Pod, Secret

_PREREQUISITES: Final[tuple[KeyName, ...]] = ("etcd-ca", "cluster-secret")
"""In this order they protect the new versions of all other keys."""
_TOKEN_REREAD_S: Final = 70.0
"""client-go reads its token's file again after a minute."""
_LOCAL_IDLE_S: Final = 30.0
"""Longer than a server's report can be old."""
_USE_AGE_S_MAX: Final = 30 * 24 * 3600.0
_UNCONFIRMED: Final = "has not confirmed yet; if that lasts, upgrade, stop or retire it"
_UNREADABLE: Final = "may be running, but its Node is unreadable: delete or restore that"
_DOWN: Final = "is down: start it, or it must join again afterwards"
_CLOCK: Final = SystemClock()


class _RunTask(msgspec.Struct):
    service_account: str = ""


class _RunSpec(msgspec.Struct):
    job: str = ""
    task: _RunTask = msgspec.field(default_factory=_RunTask)


class _RunStatus(msgspec.Struct):
    state: str = "PENDING"
    assigned_at: str = ""


class _Run(msgspec.Struct):
    spec: _RunSpec
    status: _RunStatus = msgspec.field(default_factory=_RunStatus)


class OtherDependents(NamedTuple):
    """The dependents other than servers: those that a phase waits for, and the ignored ones."""

    awaited: list[Dependent]
    ignored: list[Dependent]


class DependentFinder:
    """The dependents of one rotation in its present phase. Its methods raise `DecubeError`."""

    def __init__(self, context: RotationContext, name: KeyName, rotation: Rotation) -> None:
        self._context = context
        self._listers = context.control_plane.listers
        self._name = name
        self._rotation = rotation
        self._reports: dict[str, ServerReport] = {}

    async def find(self) -> list[Dependent]:
        """Return all dependents that are not ignored."""
        return await self.find_servers() or (await self.find_others()).awaited

    async def find_servers(self) -> list[Dependent]:
        """Return the servers that have not applied the phase, or the rotations that come first."""
        context, name = self._context, self._name
        if self._rotation.phase == "pending":
            earlier = _PREREQUISITES[: _PREREQUISITES.index(name) if name in _PREREQUISITES else 2]
            running = context.running_rotations()
            return [
                Dependent("keys", key, "is replaced first") for key in earlier if key in running
            ]
        tracker, registry = context.control_plane.servers, context.node.servers
        await tracker.refresh_cached_server_list()
        self._reports = (await records.REPORTS.list(context.store)).readable
        servers, found = tracker.cached_running_servers(), []
        step = "applies the phase"
        if name == "etcd-ca":
            action = await context.find_running_action()
            step = f"waits for the {action} of the machines" if action else "restarts in its turn"
        for server in servers:
            report = self._reports.get(records.report_name(server))
            if report is None:
                found.append(Dependent("servers", server.name, "has not reported yet"))
            elif report.applied.get(name) != self._rotation.generation:
                found.append(Dependent("servers", server.name, report.error or step))
        if unnamed := len(tracker.all_addresses()) - len(servers):
            found.append(
                Dependent("servers", f"{unnamed} more", "have not published their names yet")
            )
        if name == "etcd-ca" and registry is not None:
            reason = "is down or a spare: start it, or remove it with `decube cluster remove`"
            if context.node.settings.store.uses_postgres:
                reason = "is down: start it, or remove it with `decube nodes retire`"
            down = set(registry.names) - {server.name for server in servers}
            found += [Dependent("servers", server, reason) for server in sorted(down)]
        return found

    async def find_others(self) -> OtherDependents:
        """Return the other dependents, after `find_servers` has found none."""
        awaited, ignored = list[Dependent](), list[Dependent]()
        for dependent in await self._find_others():
            is_ignored = dependent.kind in self._rotation.ignored and not dependent.is_running
            (ignored if is_ignored else awaited).append(dependent)
        errors = {report.error for report in self._reports.values() if awaited and report.error}
        failures = [Dependent("servers", "leader", error) for error in sorted(errors)]
        return OtherDependents([*failures, *awaited], ignored)

    async def _find_others(self) -> list[Dependent]:
        found: Iterable[Dependent] = ()
        match self._name, self._rotation.phase:
            case "ca", "trust":
                found = await self.find_stale_ca_bundles() or await self._find_clients_of_old_ca()
            case "tokens", "issue":
                found = await self._find_holders_of_old_tokens()
            case "ca", "issue" | "distrust":
                found = self._find_nodes(await self._listers.list_objects(NODES))
            case "ingress-ca", "trust" | "issue":
                found = await self._find_private_names()
            case "secrets" | "jobs", "issue":
                found = await self._find_old_values()
            case "cluster-secret", "issue":
                row = await read_keyring_row(self._context.store)
                ids = decode_keyring_ids(row.value if row else None)
                if ids is None or ids.secret_id == self._rotation.old:
                    found = [Dependent("keys", "keyring", "is encrypted with the old secret")]
        return list(found)

    async def find_stale_ca_bundles(self) -> list[Dependent]:
        """Return the namespaces whose pods would still get only the old CA."""
        new, found = derive_cluster_ca(self._rotation.new).certificate.decode(), []
        for namespace in await self._listers.list_objects(NAMESPACES):
            name = name_of(namespace)
            bundle = await self._listers.get_from_cache_or_store(
                CONFIG_MAPS, name, ROOT_CA_CONFIG_MAP
            )
            is_stale = bundle is not None and new not in bundle.get("data", {}).get("ca.crt", "")
            if is_stale and not is_terminating(namespace):
                reason = f"its ConfigMap {ROOT_CA_CONFIG_MAP} does not have the new CA yet"
                found.append(Dependent("pods", f"{name}/*", reason))
        return [] if "pods" in self._rotation.ignored else found

    async def _find_clients_of_old_ca(self) -> list[Dependent]:
        nodes = await self._listers.list_objects(NODES)
        confirmed = (await CONFIRMATIONS.list(self._context.store)).readable
        found = [*self._find_nodes(nodes), *await self._find_executors(confirmed)]
        since_s = max((row.applied_s for row in confirmed.values()), default=0.0)
        found += await self._find_runs(max(since_s, self._rotation.changed_s), "the old CA")
        applied = {name_of(node): confirmation_of(node, "ca") for node in nodes}
        for use in self._latest_uses():
            if pod := await self._running_pod(use):
                node = applied.get(pod["spec"].get("nodeName", ""), Confirmation())
                is_current = node.generation == self._rotation.generation
                if not is_current or _started_s(pod) < node.applied_s:
                    reason = "uses the API, and may have read only the old CA: restart it"
                    found.append(Dependent("pods", use.pod, reason))
            elif not use.pod and (reason := self._why_user_needs_old_ca(use)):
                found.append(Dependent("users", f"{use.user} at {use.address}", reason))
        return found

    def _why_user_needs_old_ca(self, use: CredentialUse) -> str:
        rotation = self._rotation
        if use.used_s < rotation.started_s - _USE_AGE_S_MAX:
            return ""
        if use.kind != "certificate":
            return "its kubeconfig may trust only the old CA: run `decube kubeconfig` there"
        # A command on a server reads the administrator's kubeconfig anew, which is replaced.
        hosts = {host for host, _ in self._context.control_plane.servers.all_addresses()}
        is_local = use.address in hosts or Address(use.address or "::1", 0).is_loopback
        is_gone = is_local and use.used_s < max(rotation.changed_s, _CLOCK.unix_s() - _LOCAL_IDLE_S)
        if is_gone or use.issuer != ca_name_of(derive_cluster_ca(rotation.old)):
            return ""
        return "has a certificate of the old CA: give it a new kubeconfig"

    async def _find_holders_of_old_tokens(self) -> list[Dependent]:
        found = list(self._find_nodes(await self._listers.list_objects(NODES)))
        found += await self._find_runs(self._rotation.changed_s + 1, "a token of the old key")
        old = derive_token_signing_key(self._rotation.old).id
        for use in self._latest_uses():
            if use.issuer != old:
                continue
            if not use.pod:
                reason = "has a token of the old key: give it a new one"
                found.append(Dependent("users", f"{use.user} at {use.address}", reason))
            elif use.used_s > _CLOCK.unix_s() - _TOKEN_REREAD_S and await self._running_pod(use):
                reason = "still sends its old token; restart it if that lasts over a minute"
                found.append(Dependent("pods", use.pod, reason))
        new = derive_token_signing_key(self._rotation.new)
        new.use([new])
        for secret in await self._listers.list_objects(SECRETS):
            is_token = secret.get("type") == TOKEN_SECRET_TYPE and not is_terminating(secret)
            if is_token and is_token_of_earlier_key(new, _value_of(secret, "token")):
                found.append(Dependent("values", _title_of(secret), "has a token of the old key"))
        return found

    def _find_nodes(self, nodes: Iterable[Node]) -> Iterator[Dependent]:
        """Yield the nodes that have not confirmed. One that is down only needs the new CA."""
        for name in self._listers.list_unreadable_names(NODES):
            yield Dependent("nodes", name, _UNREADABLE, is_running=True)
        for node in nodes:
            if confirmation_of(node, self._name).generation == self._rotation.generation:
                continue
            # A node that is not ready still has an agent. That of a silent one is `Unknown`.
            if ready_condition_status(node) in ("True", "False"):
                yield Dependent("nodes", name_of(node), _UNCONFIRMED, is_running=True)
            elif self._rotation.phase == "trust":
                yield Dependent("nodes", name_of(node), _DOWN)

    async def _find_executors(self, confirmed: dict[str, Confirmation]) -> list[Dependent]:
        store = self._context.store
        if not self._context.node.settings.security.issue_certificates:
            return []  # The REST port has another CA, or none.
        generation = self._rotation.generation
        done = {name for name, row in confirmed.items() if row.generation == generation}
        connected = await records.read_names(store, f"{ROOT}executors/".encode())
        tokens = await read_rows(store, TOKENS.scope().key, Token)
        users = (token.spec.user for token in tokens.values())
        named = {
            user.removeprefix(EXECUTOR_PREFIX) for user in users if user.startswith(EXECUTOR_PREFIX)
        }
        # With --count, one token serves the executors NAME-1, NAME-2 and so on.
        present = {*connected, *done}
        present |= {re.sub(r"-[0-9]+$", "", name) for name in present}
        unconfirmed = sorted(connected - done)
        return [
            *(Dependent("executors", name, _UNCONFIRMED, is_running=True) for name in unconfirmed),
            *(Dependent("executors", name, _DOWN) for name in sorted(named - present)),
        ]

    async def _find_runs(self, before_s: float, what: str) -> list[Dependent]:
        runs = await read_rows(self._context.store, f"{ROOT}runs/".encode(), _Run)
        return [
            Dependent("runs", f"{name} ({run.spec.job})", f"has {what} until it ends")
            for name, run in runs.items()
            if run.spec.task.service_account
            and run.status.state != "PENDING"
            and run.status.assigned_at
            and datetime.fromisoformat(run.status.assigned_at).timestamp() < before_s
        ]

    async def _find_private_names(self) -> list[Dependent]:
        secrets = await self._listers.list_objects(SECRETS)
        issued = [
            item for item in secrets if labels_of(item).get(https.ISSUER_KEY) == https.CLUSTER_CA
        ]
        if self._rotation.phase == "trust":
            reason = "must trust the new CA too: install what `decube https ca` prints now"
            return [Dependent("users", "browsers and devices", reason)] if issued else []
        new = derive_ingress_ca(self._rotation.new).certificate
        return [
            Dependent("values", _title_of(secret), "has a certificate of the old CA")
            for secret in issued
            if not _value_of(secret, "ca.crt").startswith(new)
        ]

    async def _find_old_values(self) -> list[Dependent]:
        keyring, is_jobs = self._context.keyring, self._name == "jobs"
        purpose, encryption = (JOBS, keyring.jobs) if is_jobs else (KUBERNETES, keyring.kubernetes)
        counts = Counter(
            value.location.title
            for value in await list_encrypted_values(self._context.store)
            if value.location.purpose == purpose and value.key_id in encryption.ids[1:]
        )
        return [
            Dependent("values", title, f"{count} are still encrypted with an old key")
            for title, count in counts.items()
        ]

    def _latest_uses(self) -> list[CredentialUse]:
        uses = (use for report in self._reports.values() for use in report.uses)
        latest = {records.holder_of(use): use for use in sorted(uses, key=lambda use: use.used_s)}
        return [latest[holder] for holder in sorted(latest)]

    async def _running_pod(self, use: CredentialUse) -> Pod | None:
        namespace, _, name = use.pod.partition("/")
        pod = await self._listers.get_from_cache_or_store(PODS, namespace, name) if name else None
        return pod if pod and pod.get("status", {}).get("phase") == "Running" else None


def confirmation_of(node: Node, name: KeyName) -> Confirmation:
    """Return what a node's agent has confirmed of a key."""
    generation, _, applied_s = annotations_of(node).get(applied_annotation(name), "").partition(" ")
    try:
        return Confirmation(int(generation), float(applied_s))
    except ValueError:
        return Confirmation()


def _started_s(pod: Pod) -> float:
    """Return the start of a pod's oldest running container, at the end of its whole second."""
    status = pod.get("status", {})
    statuses = (
        *(status.get("initContainerStatuses") or ()),
        *(status.get("containerStatuses") or ()),
    )
    starts = (item.get("state", {}).get("running", {}).get("startedAt") for item in statuses)
    return min(
        (datetime.fromisoformat(start).timestamp() + 1 for start in starts if start),
        default=math.inf,
    )


def _value_of(secret: Secret, key: str) -> bytes:
    return base64.b64decode((secret.get("data") or {}).get(key, ""))


def _title_of(secret: Secret) -> str:
    return f"Secret {namespace_of(secret)}/{name_of(secret)}"
