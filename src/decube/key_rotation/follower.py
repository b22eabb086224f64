"""Makes one server use the keys of the present phase, and reports that to the leader."""

from __future__ import annotations

import asyncio
import math
import ssl
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import structlog

from decube.access.users import EXECUTOR_PREFIX
from decube.apiserver.identity.key_derivation import precompute_ca_and_token_keys
from decube.apiserver.identity.ledger import KnownCredentials, credential_id
from decube.key_rotation.records import (
    KNOWN,
    REPORTS,
    ServerReport,
    holder_of,
    report_name,
)
from decube.kit.clock import SystemClock
from decube.kit.errors import DecubeError, system_reason
from decube.kit.tasks import wait_at_most
from decube.kube.node_users import NODE_USER_PREFIX
from decube.store.types import NO_LEASE

if TYPE_CHECKING:
    from decube.apiserver.identity.ledger import CredentialUse
    from decube.key_rotation.context import RotationContext
    from decube.keyring.phases import KeyName
    from decube.keyring.rotation import Rotation

POLL_S: Final = 0.5
_IDLE_S: Final = 5.0
_REPORT_AGE_S_MAX: Final = 15.0
_SAVE_AGE_S_MAX: Final = 3600.0
_REPORTED_USES_MAX: Final = 3000
_SETTLE_S: Final = 5.0
"""After the restart of a server, its clients come back before the next one restarts."""
_CLOCK: Final = SystemClock()
_log = structlog.get_logger("decube.keyring")


class RotationFollower:
    """Follows the keyring. `leader_error` is why the leader's last step failed, if this is it."""

    def __init__(self, context: RotationContext) -> None:
        self.leader_error = ""
        self._context = context
        self._ledger = context.control_plane.ledger
        self._error = ""
        self._saved_count = 0
        self._started_s = self._saved_s = self._certified_s = _CLOCK.monotonic_s()
        self._reported: tuple[object, float] = (None, -math.inf)

    async def run(self) -> None:
        """Follow until cancelled. Without a rotation, this neither reads nor writes the store."""
        context = self._context
        while True:
            context.keyring.changed.clear()
            try:
                await self._use_keys()
                await self._save_ledger()
                self._error = ""
            except OSError as error:
                self._error = f"cannot write its certificates: {system_reason(error)}"
            if running := context.running_rotations():
                try:
                    await self.share_known_credentials()
                    await self._report(running)
                except DecubeError as error:
                    _log.debug("cannot report on the rotation of keys", error=error.message)
            await wait_at_most(context.keyring.changed.wait(), POLL_S if running else _IDLE_S)

    async def _use_keys(self) -> None:
        context = self._context
        identity, rotations = context.files.identity, context.keyring.stored.rotations
        if rotations != identity.rotations:
            await asyncio.to_thread(precompute_ca_and_token_keys, identity.secret, rotations)
            if context.running_rotations():
                # First, so that no credential is rejected that another server knows.
                with suppress(DecubeError):
                    await self.share_known_credentials()
            if rotations.get("ca") != identity.rotations.get("ca"):
                self._certified_s = math.inf
            identity.use(rotations)
            context.control_plane.follow_token_rotation()
        if self._certified_s == math.inf:
            await asyncio.to_thread(context.certificates.renew_if_due)
            self._certified_s = _CLOCK.monotonic_s()

    async def _save_ledger(self) -> None:
        now_s, count = _CLOCK.monotonic_s(), len(self._ledger.uses)
        is_old = now_s - self._saved_s > _SAVE_AGE_S_MAX and self._ledger.uses
        # Or a restart would end the wait for the holders of old tokens.
        has_new_uses = self._context.running_rotations() and count != self._saved_count
        if self._ledger.has_unsaved_certificates or is_old or has_new_uses:
            self._saved_s, self._saved_count = now_s, count
            await asyncio.to_thread(self._ledger.save, self._context.files.clients)

    async def share_known_credentials(self) -> None:
        """Add this server's credentials to those in the store, and learn those of the others."""
        context, ledger = self._context, self._ledger
        if not context.running_rotations().keys() & {"ca", "tokens"}:
            return
        name = context.node.settings.node.id
        rows = (await KNOWN.list(context.store)).readable
        stored = rows.get(name, KnownCredentials())
        issued = (ssl.PEM_cert_to_DER_cert(pem.decode()) for pem in context.files.issued)
        rows[name] = KnownCredentials(
            stored.of_clients | ledger.ids_of_outgoing_keys(),
            stored.of_servers | frozenset(map(credential_id, issued)),
        )
        ledger.shared = KnownCredentials(
            frozenset().union(*(row.of_clients for row in rows.values())),
            frozenset().union(*(row.of_servers for row in rows.values())),
        )
        if rows[name] != stored:
            await KNOWN.row(name).overwrite(context.store, rows[name])

    async def _report(self, running: dict[KeyName, Rotation]) -> None:
        context, servers = self._context, self._context.control_plane.servers
        if servers.lease == NO_LEASE:
            return
        applied = {
            name: rotation.generation
            for name, rotation in running.items()
            if await self._has_applied(name, rotation)
        }
        uses, error = self._latest_uses(), self._error or self.leader_error
        summary = applied, error, servers.lease, {(use.user, use.pod, use.issuer) for use in uses}
        now_s = _CLOCK.monotonic_s()
        if summary != self._reported[0] or now_s - self._reported[1] > _REPORT_AGE_S_MAX:
            report = ServerReport(applied=applied, error=error, uses=uses)
            row = REPORTS.row(report_name(servers.cached_running_servers()[0]))
            await row.overwrite(context.store, report, lease=servers.lease)
            self._reported = summary, now_s

    async def _has_applied(self, name: KeyName, rotation: Rotation) -> bool:
        context, now_s = self._context, _CLOCK.monotonic_s()
        if context.files.identity.rotations.get(name) != rotation:
            return False
        if name == "ca":
            # The other ports read the files by themselves, once two checks have seen a change.
            reload_s = context.node.settings.security.reload_interval.seconds
            has_other_ports = context.node.settings.security.issue_certificates
            return now_s >= self._certified_s + (2.5 * reload_s if has_other_ports else 0)
        if name == "etcd-ca":
            return await self._follow_peer_secret(rotation)
        return True

    async def _follow_peer_secret(self, rotation: Rotation) -> bool:
        """Return whether the phase is applied. If not, restart once it is this server's turn."""
        context, registry = self._context, self._context.node.servers
        if registry is None:
            return True
        if registry.has_peer_secrets_of(rotation):
            await registry.republish_peer_secret_of(rotation)
            return len(registry.names) == 1 or _CLOCK.monotonic_s() > self._started_s + _SETTLE_S
        is_first = True
        if len(registry.names) > 1:
            reports = (await REPORTS.list(context.store)).readable
            applied = {
                server.name: reports[report_name(server)].applied.get("etcd-ca")
                for server in context.control_plane.servers.cached_running_servers()
                if report_name(server) in reports
            }
            behind = [name for name in registry.names if applied.get(name) != rotation.generation]
            is_complete = applied.keys() >= set(registry.names)
            if not is_complete or behind[:1] != [context.node.settings.node.id]:
                return False
            is_first = len(behind) == len(registry.names)
        # A plan restarts servers too, and two at once would end the quorum.
        if await context.find_running_action():
            return False
        await registry.use_peer_secrets_of(rotation, is_first=is_first)
        return False

    def _latest_uses(self) -> tuple[CredentialUse, ...]:
        by_holder: dict[object, CredentialUse] = {}
        now_s = _CLOCK.unix_s()
        for use in sorted(self._ledger.uses.values(), key=lambda use: -use.used_s):
            # Machines confirm by themselves. An updater uses its executor's token and CAs.
            is_executor = use.kind == "login" and use.user.startswith(EXECUTOR_PREFIX)
            is_machine = is_executor or use.user.startswith(NODE_USER_PREFIX)
            if not is_machine and not 0 < use.expires_s < now_s:
                by_holder.setdefault(holder_of(use), use)
        return tuple(by_holder.values())[:_REPORTED_USES_MAX]
