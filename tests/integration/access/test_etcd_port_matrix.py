"""Every RPC of the etcd port, for every key prefix, principal, mode and kind of store.

Anonymous clients read the keys that sign tokens, restored revoked tokens, and deleted jobs. A new
RPC or key prefix in the source fails here until it has an entry.
"""

from __future__ import annotations

from contextlib import AsyncExitStack
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

import grpc
import pytest
from tests.support.access.certificates import TestCa
from tests.support.etcd.port_calls import (
    ON_KEYS,
    ON_THE_STORE,
    Call,
    Probe,
    is_denied,
    methods_in_source,
    prefixes_in_source,
)
from tests.support.store.backends import embedded

from decube.model.reserved_keys import (
    JOBS_SECRET_KEY,
    KUBERNETES_SECRET_KEY,
    OWNER_HEADER,
    SECRET_HEADER,
    SECRET_KEY,
    OwnerToken,
)
from decube.store.embedded import EtcdListenerOptions, ListenerTls
from decube.store.front_end import FrontEndOptions, FrontEndPort
from decube.store.remote import RemoteOptions, RemoteStore, TlsOptions
from decube.store.types import Delete, KeyRange, Put, Txn

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator

    from tests.support.access.certificates import Pair

    from decube.store.protocol import Store
    from decube.store.remote.options import Metadata

PREFIXES: Final = {
    "access": "guarded",
    "alerts": "guarded",
    "cluster": "guarded",
    "deployments": "guarded",
    "drains": "guarded",
    "envtest": "guarded",
    "executors": "commands",
    "failovers": "guarded",
    "finished-runs": "guarded",
    "images": "guarded",
    "backup-copies": "guarded",
    "backup-location": "guarded",
    "backups": "guarded",
    "job-revisions": "guarded",
    "job-secrets": "commands",
    "jobs": "commands",
    "jobs-paused": "guarded",
    "jobs-server-secret": "guarded",
    "keyring": "guarded",
    "keyring-handover": "guarded",
    "known-executors": "guarded",
    "kubernetes": "objects",
    "last-run-write": "guarded",
    "leader": "guarded",
    "lease-names": "open",
    "leases": "open",
    "location-writers": "guarded",
    "locks": "open",
    "machine-plan": "guarded",
    "migration": "open",
    "migration-revision": "open",
    "notification-failures": "guarded",
    "notifications": "guarded",
    "octavius-executors": "guarded",
    "pods": "pods",
    "restore-in-progress": "open",
    "revision-digests": "guarded",
    "run-index": "guarded",
    "run-keys": "guarded",
    "run-slots": "guarded",
    "runs": "commands",
    "saved-secrets": "guarded",
    "schedules": "commands",
    "shared-secrets": "guarded",
    "job-scripts": "guarded",
    "job-sources": "guarded",
    "tables": "open",
    "servers": "guarded",
    "timeline": "guarded",
    "timeline-offers": "guarded",
    "trigger-deliveries": "guarded",
    "trigger-revocations": "guarded",
    "triggers": "guarded",
    "write-probe": "guarded",
}
"""What follows `/decube/`. A prefix that the port does not know is guarded."""


class Mode(NamedTuple):
    """The secrets that the store has, and `EtcdListenerOptions.is_guarded`."""

    secrets: tuple[bytes, ...] = ()
    is_guarded: bool | None = None


MODES: Final = {
    "plain": Mode(),
    "jobs": Mode((JOBS_SECRET_KEY,)),
    "first start of the orchestrator": Mode(is_guarded=True),
    "orchestrator turned off": Mode((KUBERNETES_SECRET_KEY,)),
    "access control": Mode((SECRET_KEY,)),
    "everything": Mode((SECRET_KEY, KUBERNETES_SECRET_KEY, JOBS_SECRET_KEY), is_guarded=True),
    "insecure_open_routes": Mode((KUBERNETES_SECRET_KEY, JOBS_SECRET_KEY), is_guarded=False),
}
SECRET, TOKEN = "secret of the servers", "token of the owner"


class Case(NamedTuple):
    backend: str
    mode: Mode
    principal: str
    effect: str
    prefix: str
    """Empty for a call on the whole store."""


def must_be_denied(case: Case) -> bool:
    """State the rules of docs/reference/etcd-differences.md."""
    backend, mode, principal, effect, prefix = case
    kind = PREFIXES[prefix] if prefix else "objects"
    is_on = SECRET_KEY in mode.secrets
    has_objects = bool(mode.is_guarded) or KUBERNETES_SECRET_KEY in mode.secrets
    has_jobs = JOBS_SECRET_KEY in mode.secrets or prefix == "jobs"
    if principal == "administrator" or effect == "nothing":
        return False
    if principal == "server":
        return backend == "embedded" and (effect, kind) == ("put", "commands") and not is_on
    is_guarded = principal != "owner" and mode.is_guarded is not False and (has_objects or has_jobs)
    is_open = kind == "open" or (kind == "pods" and not has_objects)
    if effect == "administer":
        return is_guarded or (is_on and backend == "tikv")
    if effect == "attach":
        return is_guarded and not is_open
    return (
        is_on
        or (effect, kind) == ("put", "commands")
        or (has_objects and (kind == "objects" or (kind == "pods" and effect != "read")))
        or (is_guarded and not is_open)
    )


class Port(NamedTuple):
    """A port, the store that writes like its server, and how each principal calls."""

    backend: str
    mode: Mode
    store: Store
    principals: dict[str, tuple[grpc.Channel, Metadata]]

    def wrong(
        self, principal: str, calls: tuple[Call, ...], prefix: str, probe: Probe
    ) -> list[str]:
        """Make the calls, and describe those with a wrong decision."""
        found = []
        for call in calls:
            denied = is_denied(*self.principals[principal], call, probe)
            case = Case(self.backend, self.mode, principal, call.effect, prefix)
            if denied is not None and denied != must_be_denied(case):
                found.append(f"{principal} {call.method} ({call.effect}) {prefix}: {denied=}")
        return found


class Certificates(NamedTuple):
    ca_file: Path
    server: Pair
    administrator: Pair
    developer: Pair

    def channel(self, address: str, client: Pair | None) -> grpc.Channel:
        files = (client.key_file, client.cert_file) if client else ()
        pems = (file.read_bytes() for file in (self.ca_file, *files))
        return grpc.secure_channel(address, grpc.ssl_channel_credentials(*pems))


@pytest.fixture(scope="module")
def certificates(tmp_path_factory: pytest.TempPathFactory) -> Certificates:
    ca = TestCa(tmp_path_factory.mktemp("certificates"))
    return Certificates(
        ca.ca_file,
        ca.issue("server"),
        ca.issue("ada", groups=("system:masters",)),
        ca.issue("bob", groups=("developers",)),
    )


async def serve(
    backend: str, mode: Mode, files: Certificates, stack: AsyncExitStack
) -> tuple[Store, str]:
    """Open a port. Return the store of its server, and its address."""
    pair = files.server
    options = EtcdListenerOptions(
        address="127.0.0.1:0",
        tls=ListenerTls(
            cert_file=pair.cert_file,
            key_file=pair.key_file,
            ca_file=files.ca_file,
            client_auth="request",
        ),
        bcrypt_cost=4,
        is_guarded=mode.is_guarded,
        owner=OwnerToken(file=Path("etcd-token"), token=TOKEN),
    )
    if backend == "embedded":
        own = await stack.enter_async_context(embedded())
        listener = await own.serve_etcd(options)
        stack.push_async_callback(listener.stop)
        return own, listener.address
    front = await FrontEndPort.open(FrontEndOptions(secret=SECRET.encode()), options)
    stack.push_async_callback(front.stop)
    tls = TlsOptions(ca_file=files.ca_file)
    store = RemoteStore(RemoteOptions(endpoints=(front.address,), tls=tls, identify=front.identify))
    stack.push_async_callback(store.close)
    return store, front.address


def ports() -> Iterator[object]:
    for backend in ("embedded", "tikv"):
        for name, mode in MODES.items():
            yield pytest.param((backend, mode), id=f"{backend}, {name}")


@pytest.fixture(params=list(ports()))
async def port(request: pytest.FixtureRequest, certificates: Certificates) -> AsyncIterator[Port]:
    backend, mode = request.param
    async with AsyncExitStack() as stack:
        store, address = await serve(backend, mode, certificates, stack)
        # Only the strongest secret identifies a server.
        values = (SECRET.encode(), b"weaker", b"weaker")
        await store.txn(Txn(success=tuple(map(Put, mode.secrets, values, strict=False))))
        plain, administrator, developer = (
            stack.enter_context(certificates.channel(address, client))
            for client in (None, certificates.administrator, certificates.developer)
        )
        principals: dict[str, tuple[grpc.Channel, Metadata]] = {
            "anonymous": (plain, ()),
            "impostor": (developer, ((SECRET_HEADER, "weaker"), (OWNER_HEADER, "guessed"))),
            "owner": (plain, ((OWNER_HEADER, TOKEN),)),
            "administrator": (administrator, ()),
        }
        if mode.secrets or backend == "tikv":
            principals["server"] = (plain, ((SECRET_HEADER, SECRET),))
        yield Port(backend, mode, store, principals)


def test_every_rpc_has_an_entry() -> None:
    assert {call.method for call in (*ON_KEYS, *ON_THE_STORE)} == methods_in_source().keys()


def test_every_key_prefix_has_an_entry() -> None:
    found = prefixes_in_source()
    assert {"access", "finished-runs", "run-slots", "tables"} <= found, "the search works"
    assert found <= PREFIXES.keys(), "add it to PREFIXES; an open one also to access/keys.rs"


async def test_each_call_gets_the_decision_of_its_entry(port: Port) -> None:
    wrong = []
    # The port tells prefixes of one kind apart only for clients without rights.
    one_of_each_kind = ("access", "jobs", "kubernetes", "pods", "tables")
    for principal in port.principals:
        wrong += port.wrong(principal, ON_THE_STORE, "", Probe())

        for prefix in PREFIXES if principal == "anonymous" else one_of_each_kind:
            lease = (await port.store.lease_grant(600)).id
            probe = Probe(f"/decube/{prefix}/probe".encode(), lease)
            await port.store.txn(Txn(success=(Put(probe.row, b"row", lease),)))
            wrong += port.wrong(principal, ON_KEYS, prefix, probe)
            await port.store.txn(Txn(success=(Delete(KeyRange(probe.row)),)))
    assert wrong == []
