"""The listeners of a server, which open one after the other and stop together.

If one cannot open, the error names its address and its setting. A stop waits for running requests
for at most `node.shutdown_timeout`, and then closes all connections.

Each method imports its server lazily. A server without that listener does not need these modules,
and the imports of REST and gRPC would delay the clients of the etcd port, which opens first.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
import secrets
import socket
from contextlib import AbstractContextManager, suppress
from dataclasses import replace
from functools import cached_property
from typing import TYPE_CHECKING, Any, Final

from decube.config.auth_token import parse_auth_token
from decube.config.keys import keys
from decube.config.listeners import ConfiguredAddress, configured_addresses
from decube.daemon.certificates import Certificates, certificate_failure, core_tls
from decube.daemon.port_budgets import port_budget
from decube.kit.clock import SystemClock
from decube.kit.errors import Invalid, Unavailable, require
from decube.kit.exit_codes import ExitCode, StartFailure
from decube.kit.files import replace_file
from decube.kit.net.addresses import Address, parse_address
from decube.kit.net.ip_families import socket_family_of
from decube.kit.net.unix_sockets import OWNER_SOCKET
from decube.kit.process.open_files import open_file_limit
from decube.kit.version import product_version
from decube.model.reserved_keys import OWNER_TOKEN_FILE
from decube.server_state import NodeState, with_scheme
from decube.serving.listening import resolve_address

if TYPE_CHECKING:
    from decube.config.listeners import ConfiguredAddress, ListenerName

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Coroutine, Iterator, Mapping, Sequence
    from pathlib import Path

    from prometheus_client import CollectorRegistry

    from decube.access.guard import Guard
    from decube.access.guarded_mode import GuardedMode
    from decube.access.web_sessions import WebSessions
    from decube.api.replication.membership import Membership
    from decube.config.listeners import ListenerName
    from decube.config.settings import Settings
    from decube.daemon.orchestrator import Orchestrator
    from decube.serving.part import Part
    from decube.serving.rest.transport.metrics import PortMetrics
    from decube.store.embedded import EmbeddedStore, EtcdListener, EtcdListenerOptions

    Drain = Callable[[float], Coroutine[Any, Any, None]]


_APIS: Final[Mapping[ListenerName, str]] = {
    "rest": "REST",
    "grpc": "gRPC",
    "etcd": "etcd",
    "peer": "replication",
    "kubernetes": "Kubernetes",
}
_PRIVILEGED: Final = 1024


class Listeners:
    """Opens the listeners of a server, and drains them together."""

    def __init__(
        self,
        settings: Settings,
        node: NodeState,
        certificates: Certificates,
        data_directory: Path,
    ) -> None:
        self._settings = settings
        self._data_directory = data_directory
        self._node = node
        self._certificates = certificates
        self._configured = configured_addresses(settings)
        self._drains: dict[ListenerName, Drain] = {}
        self._store_awaiting_certificate: EmbeddedStore | None = None
        self.revoke_on_etcd_port: Callable[[dict[str, int]], None] | None = None
        """Set once that port is open, if people can have certificates for it."""
        self._owner_file = data_directory.absolute() / OWNER_TOKEN_FILE
        self._owner_token = secrets.token_urlsafe(32)

    async def open_peers(self, store: EmbeddedStore) -> Membership:
        """Start replication, and open its listener for peers. Raises `StartFailure`."""
        from decube.api.replication.membership import Membership, replication_options  # noqa: PLC0415 - see above

        with self._translate_listen_errors("peer"):
            resolved = await resolve_free_address(self._configured["peer"].address)
            core = await store.replicate(replication_options(self._settings, resolved))
        self._drains["peer"] = core.stop
        self._node.peer_address = self._node.advertise("peer", parse_address(core.address))
        return Membership(core, store, self._settings, self._node)

    async def open_etcd[Port: EtcdListener](
        self, serve: Callable[[EtcdListenerOptions], Awaitable[Port]]
    ) -> Port:
        """Open etcd's API with `serve`, and return the port. Raises `StartFailure`."""
        with self._translate_listen_errors("etcd"):
            resolved = await resolve_free_address(self._configured["etcd"].address)
            options = self._etcd_options(resolved)
            try:
                listener = await serve(options)
            except Invalid as error:
                if error.field not in ("tls", "auth_token"):
                    raise
                raise certificate_failure(error) from error
        has_tls = options.tls is None or listener.tls_status() is not None
        require(has_tls, "a listener with TLS settings uses TLS")
        if options.tls is not None and options.tls.ca_file is not None:
            self.revoke_on_etcd_port = listener.revoke_certificates
        self._node.etcd_address = self._node.advertise("etcd", parse_address(listener.address))
        # A server on a full disk must start. Its owner is anonymous on this port then.
        with suppress(OSError):
            replace_file(self._owner_file, f"{self._owner_token}\n".encode())
        return listener

    async def open_embedded_etcd(self, store: EmbeddedStore) -> None:
        """Serve etcd's API now, or in `use_issued_certificate`. Raises `StartFailure`."""
        if self._settings.security.issue_certificates and not self._certificates.by_listener:
            self._store_awaiting_certificate = store
        else:
            self._drains["etcd"] = (await self.open_etcd(store.serve_etcd)).stop

    async def use_issued_certificate(self, orchestrator: Orchestrator) -> None:
        """Give all listeners the orchestrator's certificate, and open an etcd port that waits."""
        issued, files = orchestrator.certificates.serving.tls, orchestrator.files
        issued = replace(issued, ca=orchestrator.files.set_up_etcd_client_ca())
        self._certificates.use_issued(issued, self._settings, SystemClock().now())
        if self._store_awaiting_certificate is not None:
            await self.open_embedded_etcd(self._store_awaiting_certificate)
            self._node.etcd_client_files = (files.ca, files.admin_certificate, files.admin_key)

    def _etcd_options(self, resolved: Address) -> EtcdListenerOptions:
        from decube.model.reserved_keys import OwnerToken  # noqa: PLC0415 - see above
        from decube.store.embedded import EtcdListenerOptions, JwtOptions  # noqa: PLC0415 - see above

        etcd = self._settings.etcd
        certificate = self._certificates.for_listener("etcd")
        jwt = parse_auth_token(etcd.auth_token)
        ttl = etcd.auth_token_ttl if jwt is None else jwt.ttl or etcd.auth_token_ttl
        # With port 0 the core advertises the actual port.
        is_known = resolved.port or self._settings.node.advertise_address
        return EtcdListenerOptions(
            address=str(resolved),
            advertise_client_urls=(with_scheme(self._node.advertise("etcd", resolved)),)
            if is_known
            else (),
            member_name=etcd.name,
            request_bytes_max=etcd.max_request_bytes,
            connections_max=etcd.max_connections,
            budget=port_budget(self._settings, request_bytes_max=etcd.max_request_bytes),
            watch_progress_notify_interval_s=etcd.watch_progress_notify_interval.seconds,
            auth_token_ttl_s=ttl.seconds,
            jwt=None
            if jwt is None
            else JwtOptions(
                sign_method=jwt.sign_method,
                public_key_file=jwt.public_key_file,
                private_key_file=jwt.private_key_file,
            ),
            bcrypt_cost=etcd.bcrypt_cost,
            tls=core_tls(self._settings, None if certificate is None else certificate.tls),
            is_guarded=self._protects_reserved_keys(),
            owner=OwnerToken(file=self._owner_file, token=self._owner_token),
        )

    def _protects_reserved_keys(self) -> bool | None:
        """Return whether the etcd port protects `/decube/`; None if the stored data decides."""
        if self._settings.access.insecure_open_routes:
            return False
        return True if self._settings.orchestrator.enabled else None

    @cached_property
    def port_metrics(self) -> PortMetrics:
        """The metrics of the budgets of the REST, gRPC and Kubernetes ports."""
        from decube.serving.rest.transport.metrics import PortMetrics  # noqa: PLC0415 - see above

        return PortMetrics()

    async def open_rest(
        self,
        parts: Sequence[Part],
        metrics: CollectorRegistry,
        guard: Guard,
        guarded_mode: GuardedMode,
        web_sessions: WebSessions,
    ) -> None:
        """Serve REST. Raises `StartFailure`."""
        from decube.serving.rest.dependencies import RestDependencies, RestOptions  # noqa: PLC0415 - see above
        from decube.serving.rest.server import RestServer  # noqa: PLC0415 - see above

        rest = self._settings.api.rest
        options = RestOptions(
            listen=rest.address,
            cors_origins=rest.cors_origins,
            cors_headers=rest.cors_headers,
            allowed_hosts=rest.allowed_hosts,
            body_bytes_max=rest.max_body_bytes,
            connections_max=min(rest.max_connections, open_file_limit() // 2),
            budget=port_budget(self._settings, request_bytes_max=rest.max_body_bytes),
            timeout_s=rest.timeout.seconds,
            keep_alive_s=rest.idle_timeout.seconds,
            certificate=self._certificates.for_listener("rest"),
            handshake_timeout_s=self._settings.security.handshake_timeout.seconds,
            owner_socket=self._data_directory / OWNER_SOCKET,
            token_header=b"access-token" if self._settings.jobs.proctor_api else b"",
        )
        server = RestServer(
            RestDependencies(
                parts=parts,
                version=product_version(),
                options=options,
                metrics=metrics,
                port_metrics=self.port_metrics,
                guard=guard,
                guarded_mode=guarded_mode,
                web_sessions=web_sessions,
            )
        )
        with self._translate_listen_errors("rest"):
            bound = await server.start()
        self._node.rest_address = self._node.advertise("rest", bound)
        self._drains["rest"] = server.stop

    async def open_grpc(
        self,
        parts: Sequence[Part],
        metrics: CollectorRegistry,
        guard: Guard,
        guarded_mode: GuardedMode,
    ) -> None:
        """Serve gRPC. Raises `StartFailure`."""
        from decube.serving.grpc.dependencies import GrpcDependencies, GrpcOptions  # noqa: PLC0415 - see above
        from decube.serving.grpc.method_names import CORE_METHODS, JOB_METHODS  # noqa: PLC0415 - see above
        from decube.serving.grpc.server import GrpcServer  # noqa: PLC0415 - see above

        grpc = self._settings.api.grpc
        options = GrpcOptions(
            listen=grpc.address,
            message_bytes_max=grpc.max_message_bytes,
            budget=port_budget(self._settings, request_bytes_max=grpc.max_message_bytes),
            certificate=self._certificates.for_listener("grpc"),
            handshake_timeout_s=self._settings.security.handshake_timeout.seconds,
        )
        dependencies = GrpcDependencies(
            parts=parts,
            method_names=CORE_METHODS + (JOB_METHODS if self._settings.jobs.enabled else ()),
            node=self._node,
            options=options,
            metrics=metrics,
            port_metrics=self.port_metrics,
            guard=guard,
            guarded_mode=guarded_mode,
        )
        server = GrpcServer(dependencies)
        with self._translate_listen_errors("grpc"):
            bound = await server.start()
        self._node.grpc_address = self._node.advertise("grpc", bound)
        self._drains["grpc"] = server.stop

    async def open_kubernetes(self, orchestrator: Orchestrator) -> None:
        """Serve the Kubernetes API. Raises `StartFailure`."""
        with self._translate_listen_errors("kubernetes"):
            await orchestrator.open(self.port_metrics)
        self._drains["kubernetes"] = orchestrator.drain

    async def drain(self) -> None:
        """Close all listeners after their running requests. A second call does nothing."""
        drains, self._drains = self._drains, {}
        timeout_s = self._settings.node.shutdown_timeout.seconds
        async with asyncio.TaskGroup() as tasks:
            for name, drain in drains.items():
                tasks.create_task(drain(timeout_s), name=f"drain-{name}")

    def _translate_listen_errors(self, name: ListenerName) -> AbstractContextManager[None]:
        """Turn errors from opening a listener in the block into `StartFailure`."""
        return translate_listen_errors(name, self._configured[name])


async def resolve_free_address(address: Address) -> Address:
    """Resolve the host of an address for a listener of the Rust core, and probe the port.

    Raises `OSError` if it is not available. The system's error is clearer than the core's.
    """
    resolved = address
    if not address.is_ip:
        resolved = await asyncio.get_running_loop().run_in_executor(None, resolve_address, address)
    _probe_bind(resolved)
    return resolved


def check_listeners(settings: Settings) -> None:
    """Verify that every configured address can be bound. Raises `StartFailure`."""
    for name, configured in configured_addresses(settings).items():
        with translate_listen_errors(name, configured):
            _probe_bind(resolve_address(configured.address))


@contextlib.contextmanager
def translate_listen_errors(name: ListenerName, configured: ConfiguredAddress) -> Iterator[None]:
    """Turn errors from opening a listener in the block into `StartFailure`."""
    try:
        yield
    except OSError as error:
        raise _listen_error(name, configured, error) from error
    except Unavailable as error:
        # The core reports this if another process takes the address after the check.
        if error.details.get("reason") != "address_in_use":
            raise
        taken = OSError(errno.EADDRINUSE, error.message)
        raise _listen_error(name, configured, taken) from error


def _listen_error(
    name: ListenerName, configured: ConfiguredAddress, error: OSError
) -> StartFailure:
    """Return the error for a listener that cannot open, with the setting of its address."""
    key, address = configured
    prefix = f"the {_APIS[name]} API cannot listen on {address}"
    if error.errno == errno.EADDRINUSE:
        return StartFailure(
            f"{prefix}: the port is taken",
            ExitCode.ADDRESS_IN_USE,
            hint=f"`ss -tanp` shows the process that uses it: stop that, or set another {key}",
        )
    port = address.port
    if isinstance(error, socket.gaierror):
        # Its error numbers are not errno values.
        reason = f"the name {address.host} cannot be resolved"
    else:
        reason = (os.strerror(error.errno) if error.errno else str(error)).lower()
    hint = f"set {key} to an address of this machine, like 127.0.0.1:{port}"
    if error.errno in (errno.EACCES, errno.EPERM) and 0 < port < _PRIVILEGED:
        default = parse_address(str(keys()[key].default))
        usual = Address(address.host, default.port)
        hint = f"ports below {_PRIVILEGED} need a permission: set {key} to {usual}, for example"
    return StartFailure(f"{prefix}: {reason}", ExitCode.CANNOT_LISTEN, hint=hint)


def _probe_bind(resolved: Address) -> None:
    """Bind and close a socket. Raises `OSError` if the address is not available."""
    family = socket_family_of(resolved.host)
    with socket.socket(family, socket.SOCK_STREAM) as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        probe.bind((resolved.host, resolved.port))
        probe.listen()
