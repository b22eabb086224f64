"""The Kubernetes API of envtest: the orchestrator alone, with the keys and flags of the test."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

import structlog

from decube.access.control import AccessControl
from decube.apiserver.http.limits import connection_limits
from decube.apiserver.identity.cluster import ClusterIdentity, derive_cluster_ca
from decube.apiserver.identity.token_key import ISSUER, TokenSigningKey
from decube.client.destination import ServerAddress
from decube.config.listeners import ConfiguredFile, ListenerTls
from decube.config.sections.access import AccessSettings
from decube.daemon.envtest.guard import FlagGuard
from decube.kit.clock import SystemClock
from decube.kit.crypto.certificates import read_private_key
from decube.kit.crypto.encryption import Encryption
from decube.kit.errors import Internal, Invalid, system_reason
from decube.kit.ids import RandomIds
from decube.kit.net.addresses import Address
from decube.kit.net.ip_families import IPV4, IPV6, ip_family_of
from decube.kit.supervision import run_supervised
from decube.kit.tasks import cancel_and_wait
from decube.model.cluster_networks import DEFAULT_NETWORKS, ClusterNetworks
from decube.objects.codec import UnreadableRows
from decube.orchestrator.options import ControlPlaneOptions, validate_controller_selection
from decube.orchestrator.part import KubernetesControlPlanePart
from decube.registry.networks import store_cluster_networks_if_absent
from decube.serving.certificate import ServerCertificate
from decube.serving.part import Task
from decube.serving.rest.streams import Drain
from decube.serving.rest.transport.listener import HttpListener, ListenerOptions
from decube.store.row_format import RAW
from decube.store.table import Table

if TYPE_CHECKING:
    import socket
    from collections.abc import AsyncIterator
    from typing import NoReturn

    from decube.daemon.envtest.api_server_flags import ApiServerFlags
    from decube.store.protocol import Store

_SECRET_KEY: Final = b"/decube/envtest/secret"
_POD_NETWORKS: Final = {IPV4: DEFAULT_NETWORKS.pod_network, IPV6: "fd00:42::/56"}
_CSR_SIGNER: Final = "certificatesigningrequest-signing-controller"
_STOP_TIMEOUT_S: Final = 1.0
_log = structlog.get_logger("decube.kubernetes")


@asynccontextmanager
async def serve_api(
    store: Store, flags: ApiServerFlags, api_socket: socket.socket
) -> AsyncIterator[None]:
    """Serve the API on a listening socket, from when it is ready. Raises `DecubeError`."""
    address = Address(*api_socket.getsockname()[:2])
    secret = await _ensure_secret(store)
    certificate = _load_certificate(flags)
    options = _control_plane_options(flags, certificate.material.ca_pem or b"")
    if options.is_controller_enabled(_CSR_SIGNER):
        certificate.trust_clients_of(derive_cluster_ca(secret).certificate)
    settings = AccessSettings(authentication_file=flags.authentication_config)
    access = AccessControl(store, store, UnreadableRows(), settings, _reject_audit_log)
    drain = Drain()
    part = KubernetesControlPlanePart(
        store,
        # envtest does not write the CA to a file. Go's clients can trust the certificate itself.
        ClusterIdentity(secret, foreign_ca_pem=certificate.material.certificate_pem.decode()),
        FlagGuard(access, flags),
        drain,
        encryption=Encryption([secret], "envtest"),
        server=None,
        registrar=None,
        networks=await _ensure_networks(store, flags.service_cluster_ip_range),
        options=options,
    )
    host = flags.advertise_address or address.reachable.host
    part.servers.set_own_addresses(ServerAddress(host, address.port), "envtest", "")
    listener = HttpListener(
        part.api,
        ListenerOptions(
            listen=address,
            limits=connection_limits(),
            certificate=certificate,
            inherited_socket=api_socket,
        ),
    )
    tasks = (
        Task("access", access.run),
        Task("kubernetes-controllers", partial(part.run_controllers_and_scheduler, store)),
        *part.background_tasks(),
    )
    async with AsyncExitStack() as resources:
        running = [asyncio.create_task(run_supervised(task), name=task.name) for task in tasks]
        resources.push_async_callback(cancel_and_wait, *running)
        await part.wait_until_ready()
        await listener.start()
        resources.push_async_callback(listener.stop, _STOP_TIMEOUT_S)
        resources.callback(drain.begin)
        _log.info("the Kubernetes API is ready", address=str(address))
        yield


async def _ensure_secret(store: Store) -> str:
    """Return the cluster's secret. It is in the store, so that it lasts as long as the objects."""
    row, new = Table(_SECRET_KEY, RAW, "envtest").row(), RandomIds().token().encode()
    return (await row.update(store, lambda stored: stored or new, default=b"")).decode()


async def _ensure_networks(store: Store, service_range: str) -> ClusterNetworks:
    """Return the cluster's networks. Raises `Invalid` if the store has other ones."""
    pods = ",".join(_POD_NETWORKS[ip_family_of(cidr)] for cidr in service_range.split(","))
    networks = ClusterNetworks(pods, service_range)
    stored = await store_cluster_networks_if_absent(store, networks)
    if stored != networks:
        raise Invalid(
            f"--service-cluster-ip-range: the objects in etcd are for {stored.service_network}"
        )
    return networks


def _control_plane_options(flags: ApiServerFlags, client_ca_pem: bytes) -> ControlPlaneOptions:
    validate_controller_selection(flags.controllers)
    return ControlPlaneOptions(
        controllers=flags.controllers,
        disabled_plugins=flags.disabled_plugins,
        token_key=_load_token_key(flags),
        client_ca_pem=client_ca_pem.decode(errors="ignore"),
        has_dns=False,
    )


def _load_token_key(flags: ApiServerFlags) -> TokenSigningKey | None:
    file = flags.service_account_signing_key_file
    if not file:
        return None
    try:
        key = read_private_key(Path(file).read_bytes())
        return TokenSigningKey(key, flags.service_account_issuer or ISSUER, flags.api_audiences)
    except (OSError, ValueError) as error:
        reason = system_reason(error) if isinstance(error, OSError) else str(error)
        raise Invalid(f"--service-account-signing-key-file: {file}: {reason}") from error


def _load_certificate(flags: ApiServerFlags) -> ServerCertificate:
    client_ca = flags.client_ca_file
    tls = ListenerTls(
        certificate=ConfiguredFile(Path(flags.tls_cert_file), "--tls-cert-file"),
        private_key=ConfiguredFile(Path(flags.tls_private_key_file), "--tls-private-key-file"),
        ca=ConfiguredFile(Path(client_ca), "--client-ca-file") if client_ca else None,
        client_auth="request" if client_ca else "none",
    )
    return ServerCertificate(tls, SystemClock().now())


def _reject_audit_log() -> NoReturn:
    raise Internal("envtest has no audit log")
