"""A real kube-apiserver and the orchestrator's API, which get the same requests."""

from __future__ import annotations

import asyncio
import http.client
import json
import ssl
import time
from contextlib import closing
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import httpx2
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa
from tests.support.node import QuickEtcd
from tests.support.orchestrator.controllers import new_aggregator
from tests.support.orchestrator.token_key import shared_token_key
from tests.support.tools import require
from tools.ports import free_port
from tools.servers import READY_SECONDS_MAX, ServerProcess

from decube.access.guard import OpenGuard
from decube.access.users import OWNER
from decube.apiserver.app import KubernetesApi
from decube.apiserver.audit import Auditor
from decube.apiserver.built_in_routes import BuiltInRoutes
from decube.apiserver.handlers.diagnosis import ObjectHealthDiagnosisHandler
from decube.apiserver.health import ApiServerReadinessTracker
from decube.apiserver.history.revision_times import RevisionTimeEstimator
from decube.apiserver.http.limits import DEFAULT_LIMITS, InFlightLimits
from decube.apiserver.http.request import ApiRequest
from decube.apiserver.http.responses import ChunkedResponse
from decube.apiserver.identity.cluster import ClusterIdentity
from decube.apiserver.identity.signers import NodeCertificateSigner
from decube.apiserver.policy_addresses.publisher import NetworkPolicyPeerIpPublisher
from decube.apiserver.router import Router
from decube.apiserver.streaming.agent_connections import AgentConnectionBroker
from decube.kit.clock import ManualClock
from decube.kit.errors import Denied
from decube.kit.ids import SequentialIds
from decube.kube.kinds import built_in_kind
from decube.kube.usage.reports import ResourceUsageCache
from decube.registry.cache.listers import ObjectLister
from decube.registry.cache.watch_caches import WatchCacheManager
from decube.registry.options import WriteOptions
from decube.registry.service import Registry
from decube.registry.storage.node_leases import NodeLeaseStore
from decube.serving.rest.streams import Drain

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Mapping
    from pathlib import Path

    from decube.access.guard import RequestCredentials
    from decube.access.permissions import Attributes
    from decube.access.users import User
    from decube.registry.webhooks.service_resolver import PodTunnelDialer
    from decube.store.protocol import Store

ADMIN_TOKEN: Final = "of-the-administrator"  # noqa: S105 - of a server that ends with the test
_NEWER_FEATURES: Final = (
    "ClusterTrustBundle",
    "ContainerRestartRules",
    "DeploymentReplicaSetTerminatingReplicas",
    "EnvFiles",
    "HPAScaleToZero",
    "MaxUnavailableStatefulSet",
    "MutableCSINodeAllocatableCount",
    "MutatingAdmissionPolicy",
    "RelaxedServiceNameValidation",
    "StrictIPCIDRValidation",
)
NEWER_FEATURE_FLAGS: Final = (
    f"--feature-gates={','.join(f'{name}=true' for name in _NEWER_FEATURES)}",
    "--runtime-config=certificates.k8s.io/v1beta1=true,admissionregistration.k8s.io/v1beta1=true",
)
"""They turn on what is on by default in the release that DeCube follows."""


class Request(NamedTuple):
    """A request in the form that both servers get. `body` is sent as JSON, unless it is bytes."""

    method: str
    path: str
    body: Any = None
    content_type: str = "application/json"
    user_agent: str = "tests/1"
    accept: str = "application/json"
    token: str = ""

    @property
    def headers(self) -> dict[str, str]:
        """The headers."""
        return {
            "Content-Type": self.content_type,
            "User-Agent": self.user_agent,
            "Accept": self.accept,
            **({"Authorization": f"Bearer {self.token}"} if self.token else {}),
        }

    @property
    def content(self) -> bytes | None:
        """The body as bytes."""
        if isinstance(self.body, bytes):
            return self.body
        return None if self.body is None else json.dumps(self.body).encode()


class JsonResponse(NamedTuple):
    """The status and object of a response."""

    status: int
    item: dict[str, Any]


class RawResponse(NamedTuple):
    """A whole response."""

    status: int
    headers: list[tuple[str, str]]
    content: bytes

    def header_values(self, name: str) -> list[str]:
        """Return all values of a header, whose name is given in lower case."""
        return [value for field, value in self.headers if field.lower() == name]


class RealApiServer(ServerProcess):
    """A real kube-apiserver without controllers, on a real etcd. Skips the test without one."""

    def __init__(
        self,
        directory: Path,
        *flags: str,
        disabled_plugins: str = "ServiceAccount",  # Its controller does not run.
    ) -> None:
        program = require("kube-apiserver")
        self._etcd = QuickEtcd(directory)
        self.address = f"https://127.0.0.1:{(port := free_port())}"
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        self.connection = http.client.HTTPSConnection(
            "127.0.0.1", port, timeout=20, context=context
        )
        key = rsa.generate_private_key(public_exponent=65537, key_size=2048)
        encoding, form = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8
        pem = key.private_bytes(encoding, form, serialization.NoEncryption())
        (directory / "accounts.key").write_bytes(pem)
        (directory / "tokens").write_text(f"{ADMIN_TOKEN},admin,,system:masters\n")
        command = [
            str(program),
            f"--etcd-servers=http://{self._etcd.etcd_address}",
            f"--secure-port={port}",
            "--bind-address=127.0.0.1",
            f"--cert-dir={directory}/certificates",
            f"--token-auth-file={directory}/tokens",
            "--authorization-mode=RBAC",
            "--service-cluster-ip-range=10.96.0.0/24",
            "--service-account-issuer=https://kubernetes.default",
            f"--service-account-signing-key-file={directory}/accounts.key",
            f"--service-account-key-file={directory}/accounts.key",
            f"--disable-admission-plugins={disabled_plugins}",
            *flags,
        ]
        super().__init__(command, f"{self.address}/readyz", directory / "kube-apiserver.log")

    def start(self) -> None:
        """Start it with its etcd."""
        self._etcd.ensure_started()
        super().start()

    def kill(self) -> None:
        """Kill both."""
        self.connection.close()
        with self._etcd:
            super().kill()

    def wait_until_ready(self) -> None:
        """Wait until the namespace `default` exists."""
        deadline = time.monotonic() + READY_SECONDS_MAX
        while time.monotonic() < deadline:
            self.require_alive()
            try:
                if self.send(Request("GET", "/api/v1/namespaces/default")).status == 200:
                    return
            except OSError:
                self.connection.close()
            time.sleep(0.1)  # noqa: TID251 - polls another process
        raise AssertionError(f"kube-apiserver was not ready: {self.last_output()}")

    def send(self, request: Request) -> JsonResponse:
        """Send a request."""
        response = self.exchange(request)
        return JsonResponse(response.status, json.loads(response.content))

    def exchange(self, request: Request) -> RawResponse:
        """Send a request, and return the whole response."""
        response = self._open_response(request)
        return RawResponse(response.status, response.getheaders(), response.read())

    def watch_until_deletion(self, path: str) -> list[dict[str, Any]]:
        """Return the events of a watch up to the first `DELETED`."""
        response, events = self._open_response(Request("GET", path)), []
        with closing(self.connection):
            while not events or events[-1]["type"] != "DELETED":
                events.append(json.loads(response.readline()))
        return events

    def _open_response(self, request: Request) -> http.client.HTTPResponse:
        headers = {**request.headers, "Authorization": f"Bearer {ADMIN_TOKEN}"}
        self.connection.request(request.method, request.path, request.content, headers)
        return self.connection.getresponse()


class Owners(OpenGuard):
    """Treats each client as the owner of the server, who may do all but some verbs."""

    policy_version = 0

    def __init__(self) -> None:
        self.forbidden: set[str] = set()
        self.user = OWNER

    async def require_serving(self) -> None:
        """Return at once."""

    async def wait_until_ready(self) -> None:
        """Return at once: there are no roles to load."""

    async def wait_for_written_policies(self) -> None:
        """Return at once: roles decide nothing."""

    def authenticate(self, presented: RequestCredentials) -> User:  # noqa: ARG002 - nothing is needed
        """Return the owner, unless a test has set another user."""
        return self.user

    def allows(self, user: User, attributes: Attributes) -> bool:  # noqa: ARG002
        """Return whether a verb is not forbidden."""
        return attributes.permission.verb not in self.forbidden

    def check(self, user: User, attributes: Attributes) -> None:  # noqa: ARG002
        """Deny the forbidden verbs."""
        if attributes.permission.verb in self.forbidden:
            raise Denied("this verb is forbidden")


async def _nothing() -> dict[str, Any]:
    """Return the body of a request without one."""
    return {"type": "http.request"}


class OwnApi:
    """The orchestrator's API on a store, without a port.

    `with_admission`: admission plugins, webhooks and policies run on each write.
    """

    def __init__(
        self,
        store: Store,
        *,
        with_admission: bool = False,
        limits: InFlightLimits = DEFAULT_LIMITS,
        tunnels: PodTunnelDialer | None = None,
        is_store_remote: bool = False,
    ) -> None:
        clock = self.clock = ManualClock()
        leases = NodeLeaseStore(store, clock, lambda: True)
        self.guard, self.watch_caches = Owners(), WatchCacheManager(leases)
        listers = ObjectLister(leases, self.watch_caches, clock)
        admission_listers = listers if with_admission else None
        self.registry = Registry(
            leases, clock, SequentialIds(), leases, listers=admission_listers, guard=self.guard
        )
        self.aggregator = new_aggregator(self.watch_caches, tunnels)
        self.drain = Drain()
        links = AgentConnectionBroker(SequentialIds())
        router = Router(
            leases,
            self.registry,
            self.watch_caches,
            listers=listers,
            guard=self.guard,
            clock=clock,
            token_key=shared_token_key(),
            usage=ResourceUsageCache(clock),
            links=links,
            readiness=ApiServerReadinessTracker(
                self.watch_caches, self.guard.wait_until_ready, clock
            ),
            aggregator=self.aggregator,
            limits=limits,
            is_store_remote=lambda: is_store_remote,
        )
        built_in = BuiltInRoutes(
            router=router,
            store=leases,
            registry=self.registry,
            listers=listers,
            clock=clock,
            drain=self.drain,
            certificates=NodeCertificateSigner(ClusterIdentity("x" * 32)),
            links=links,
            addresses=NetworkPolicyPeerIpPublisher(self.watch_caches),
            diagnosis=ObjectHealthDiagnosisHandler(
                self.watch_caches, router.access, router.denials, clock, None
            ),
            revision_times=RevisionTimeEstimator(self.registry.current_store_revision, clock),
        )
        router.serve_routes(built_in.declared())
        self._router = router
        api = KubernetesApi(router, Auditor(self.guard), self.drain)
        self._client = httpx2.AsyncClient(
            transport=httpx2.ASGITransport(api), base_url="http://api"
        )

    async def start(self) -> None:
        """Start the watch caches, and create the namespace `default`."""
        self._caching = asyncio.create_task(self.watch_caches.run())
        default: Mapping[str, Any] = {"metadata": {"name": "default"}}
        await self.registry.create(built_in_kind("v1", "Namespace"), dict(default), WriteOptions())

    async def watch(
        self, path: str, query: str = "watch=1", accept: str = ""
    ) -> AsyncGenerator[bytes]:
        """Begin a watch and return its lines."""
        scope = {"raw_path": path.encode(), "query_string": query.encode(), "method": "GET"}
        headers = [(b"accept", accept.encode())]
        request = ApiRequest({**scope, "headers": headers, "client": ("127.0.0.1", 1)}, _nothing)
        response = await self._router.route(request)
        assert isinstance(response, ChunkedResponse)
        return response.content

    async def send(self, request: Request) -> JsonResponse:
        """Send a request."""
        response = await self.exchange(request)
        return JsonResponse(response.status, json.loads(response.content))

    async def exchange(self, request: Request) -> RawResponse:
        """Send a request, and return the whole response."""
        response = await self._client.request(
            request.method, request.path, content=request.content, headers=request.headers
        )
        return RawResponse(response.status_code, response.headers.multi_items(), response.content)
