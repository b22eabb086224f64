"""The cost of access control: reads of one pod with and without it, on servers of one run."""

from __future__ import annotations

import asyncio
import time
from contextlib import ExitStack
from typing import TYPE_CHECKING

import httpx2

from decube.access.authentication.bearer_tokens.service import BearerTokens
from decube.access.authentication.bearer_tokens.types import TokenSpec
from decube.access.authorization.kinds import CLUSTER_ROLE_BINDINGS
from decube.access.authorization.types import GROUP, ClusterRoleBinding, RoleRef, Subject
from decube.access.state import write_state
from decube.kit.clock import SystemClock
from decube.kit.ids import RandomIds
from decube.model.access_state import AccessState
from decube.model.metadata import ObjectMeta
from decube.model.names import Name
from decube.objects.codec import UnreadableRows
from decube.objects.objects import Objects
from decube.store.remote import RemoteOptions, RemoteStore
from tools.bench import processes
from tools.bench.api import POD_PATH, create_pod, grpc_get, rest_get
from tools.bench.figures import Bench, Row, Sample, Section, median
from tools.bench.programs import FailedError

if TYPE_CHECKING:
    from tools.bench.processes import Server

ABOUT = """\
The loads of the section above, on three servers: without access control, with it, and with an audit
entry for each request as well. The user is bound to the role `view`."""
READY_S_MAX = 30.0
OFF, ON, AUDITED = "off", "on", "on, with audit entries"
TARGETS = {ON: 0.9, AUDITED: 0.75}


async def _protect(address: str) -> str:
    store = await RemoteStore.connect(RemoteOptions(endpoints=(address,)))
    clock, ids, unreadable = SystemClock(), RandomIds(), UnreadableRows()
    token = await BearerTokens(store, unreadable, clock=clock, ids=ids).create(
        TokenSpec(user="ada")
    )
    bindings = Objects(store, CLUSTER_ROLE_BINDINGS, unreadable, clock=clock, ids=ids)
    await bindings.create(
        ClusterRoleBinding(
            metadata=ObjectMeta(name=Name("readers")),
            role_ref=RoleRef("ClusterRole", "view"),
            subjects=(Subject("User", "ada", GROUP),),
        )
    )
    await write_state(store, AccessState(is_on=True, by="bench"))
    await store.close()
    return token.text


def protect(server: Server) -> str:
    """Turn access control on; return the token of a user who may read."""
    token = asyncio.run(_protect(server.address("etcd")))
    url = f"http://{server.address('rest')}{POD_PATH}"
    headers = {"Authorization": f"Bearer {token}"}
    deadline_s = time.monotonic() + READY_S_MAX
    while httpx2.get(url).is_success or not httpx2.get(url, headers=headers).is_success:
        if time.monotonic() > deadline_s:
            raise FailedError("access control is not on in time")
        time.sleep(0.1)  # noqa: TID251 - polls another process
    return token


def measure(bench: Bench) -> Section:
    """Measure REST and gRPC. All servers run during this, with a load on one at a time."""
    section = Section("Access control", ABOUT)
    with ExitStack() as stack:
        servers = {}
        for state, output in ((OFF, "auto"), (ON, "none"), (AUDITED, "auto")):
            directory = bench.directory / f"access-{len(servers)}"
            server = stack.enter_context(
                processes.decube(directory, ready="rest", DECUBE_ACCESS_AUDIT_OUTPUT=output)
            )
            create_pod(server)
            servers[state] = (server, "" if state == OFF else protect(server))
        for name, load in (("REST GET", rest_get), ("gRPC GetPod", grpc_get)):
            samples: dict[str, list[Sample]] = {state: [] for state in servers}
            for turn in range(bench.rounds):
                for state, (server, token) in servers.items():
                    samples[state].append(load(server, bench, token))
                    print(f"  {name}, round {turn + 1}, {state}: {samples[state][-1]}", flush=True)
            off = median(samples[OFF])
            section.rows += [
                Row(f"{name}: {state}", OFF, off, median(samples[state]), target)
                for state, target in TARGETS.items()
            ]
    return section
