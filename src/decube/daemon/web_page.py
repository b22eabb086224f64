"""Makes the parts for the web page: its files and sign-in, what it follows, and etcd clusters."""

from __future__ import annotations

import asyncio
import importlib
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import replace

from decube.kit.clock import SystemClock
from decube.kit.ids import RandomIds
from decube.model.replication import NOT_REPLICATED
from decube.parts.etcd_clusters.known_clusters import KnownClusters
from decube.parts.etcd_clusters.part import EtcdClustersPart
from decube.parts.web.live import Live
from decube.parts.web.part import WebPart

if TYPE_CHECKING:
    from prometheus_client import CollectorRegistry

    from decube.access.control import AccessControl
    from decube.access.web_sessions import WebSessions
    from decube.daemon.backend import Backend
    from decube.daemon.facts import NodeFacts
    from decube.parts.web.sign_ins import SignIns
    from decube.serving.part import Part
    from decube.store.protocol import Store


class Shown(NamedTuple):
    """What the page shows, and who may see it."""

    store: Store
    metrics: CollectorRegistry
    access: AccessControl


async def web_parts(
    facts: NodeFacts, backend: Backend, shown: Shown, sessions: WebSessions
) -> tuple[Part, ...]:
    """Return the parts."""
    settings, clock = facts.settings, SystemClock()
    clusters = KnownClusters(facts.cluster, settings.api.rest.cluster_managers, clock)
    live = Live(
        shown.store,
        facts,
        shown.metrics,
        clock,
        statistics=backend.statistics,
        quota_bytes=settings.etcd.quota_backend_bytes,
        others={"clusters": clusters.changes},
        looks={"replication": lambda: _replication(facts)},
    )
    sign_ins = await _sign_ins(settings.access.authentication_file, shown.access, sessions)
    return EtcdClustersPart(clusters), WebPart(live, sessions, shown.access, sign_ins)


def _replication(facts: NodeFacts) -> object:
    """Return what the page shows of replication. Heartbeats alone are not a change."""
    state = NOT_REPLICATED if facts.replication is None else facts.replication.look()
    peers = tuple(replace(peer, last_heartbeat=0) for peer in state.peers)
    return replace(state, peers=peers, primary=None, copied_at=0)


async def _sign_ins(file: str, access: AccessControl, sessions: WebSessions) -> SignIns | None:
    """Return the sign-ins at identity providers, None without a file that names them."""
    if not file:
        return None
    await asyncio.to_thread(importlib.import_module, "decube.parts.web.sign_ins")
    from decube.access.authentication.issuers.configuration import (  # noqa: PLC0415 - by the thread
        read_configuration,
    )
    from decube.parts.web.sign_ins import SignIns  # noqa: PLC0415 - by the thread

    return SignIns(
        read_configuration(Path(file)),
        lambda: access.authenticator,
        sessions,
        SystemClock(),
        RandomIds(),
    )
