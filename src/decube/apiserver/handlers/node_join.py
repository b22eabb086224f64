"""The routes with which nodes get their credentials: CAs, join tokens and certificates."""

from __future__ import annotations

from ipaddress import ip_address
from typing import TYPE_CHECKING, Annotated, Final

import msgspec

from decube.access.users import ANONYMOUS, User
from decube.apiserver.http.machines import JOIN_BYTES_MAX, validate_node_name
from decube.apiserver.http.request import ApiRequest
from decube.apiserver.http.responses import Response
from decube.apiserver.identity.join_tokens import (
    TTL_S_MAX,
    JoinTokenManager,
    audit_user_of_join_token,
)
from decube.kit.http.messages import bearer_token
from decube.kube.errors import StatusError, bad_request
from decube.kube.kinds import SERVICE_CIDRS
from decube.kube.node_users import node_name_of_user
from decube.model.joining import (
    TRUST_PATH,
    Role,
    TrustedCas,
)
from decube.serving.rest.cluster_routes import RouteCaller
from decube.serving.rest.openapi.schemas import STRING
from decube.serving.rest.permissions import (
    PUBLIC_ROUTE,
    authorized_by_handler,
    needs_cluster_admin,
    needs_own_credential,
)
from decube.serving.rest.routing import get, post

if TYPE_CHECKING:
    from decube.apiserver.auth.access_control import ApiServerAccessControl
    from decube.apiserver.handlers.machine_join import MachineRegistrar
    from decube.apiserver.identity.signers import NodeCertificateSigner
    from decube.kit.clock import Clock
    from decube.model.cluster_networks import ClusterNetworks
    from decube.registry.cache.listers import ObjectLister

_PEM: Final = "application/x-pem-file"
_CSR_EXAMPLE: Final = {"node": "worker-1", "request": "-----BEGIN CERTIFICATE REQUEST-----..."}


class _JoinTokenRequest(msgspec.Struct, forbid_unknown_fields=True, rename="camel"):
    node: str = ""
    ttl_seconds: int = 3600
    role: Role = "node"
    labels: dict[str, str] = {}


class _KubeletClientCertRequest(msgspec.Struct, forbid_unknown_fields=True):
    node: str
    request: str
    previous: str = ""
    """The expired certificate of a node that rejoins. Its key has signed the request."""


class _KubeletServingCertRequest(msgspec.Struct, forbid_unknown_fields=True):
    node: str
    request: str
    addresses: Annotated[list[str], msgspec.Meta(max_length=8)]


class _JoinToken(msgspec.Struct, frozen=True):
    token: str
    expires: str
    node: str
    role: Role


class _NodeCertificate(msgspec.Struct, frozen=True, omit_defaults=True):
    certificate: str
    ca: str = ""
    """With this, an agent verifies the certificates of its clients."""


class NodeJoinHandler:
    """Issues join (bootstrap) tokens, and the client and serving certificates of kubelets."""

    def __init__(  # noqa: PLR0913 - one argument per dependency
        self,
        access: ApiServerAccessControl,
        certificates: NodeCertificateSigner,
        tokens: JoinTokenManager,
        listers: ObjectLister,
        clock: Clock,
        *,
        networks: ClusterNetworks,
        registrar: MachineRegistrar | None,
    ) -> None:
        self._access = access
        self._certificates = certificates
        self._networks = networks
        self._listers = listers
        self._clock = clock
        self._tokens = tokens
        self._registrar = registrar

    @get("/decube/v1/authority", PUBLIC_ROUTE, response={_PEM: STRING})
    async def get_authority(self) -> Response:
        """Return the certificate of the cluster's CA."""
        return Response(200, self._certificates.ca_pem, _PEM.encode())

    @get(TRUST_PATH, PUBLIC_ROUTE)
    async def get_authorities(self) -> TrustedCas:
        """Return the CAs to trust, which are two during a rotation."""
        return self._certificates.identity.trusted_cas()

    @get("/decube/v1/kubelet-authority", PUBLIC_ROUTE, response={_PEM: STRING})
    async def get_kubelet_authority(self) -> Response:
        """Return the certificate of the CA of the kubelet APIs."""
        return Response(200, self._certificates.kubelet_ca_pem, _PEM.encode())

    @post(
        "/decube/v1/node-tokens",
        needs_cluster_admin("issue credentials for nodes"),
        status=201,
        seat="none",
        example={"node": "worker-1", "ttlSeconds": 600},
    )
    async def create_join_token(self, caller: RouteCaller, body: _JoinTokenRequest) -> _JoinToken:
        """Create a join token."""
        if not 1 <= body.ttl_seconds <= TTL_S_MAX:
            raise bad_request(f"ttlSeconds must be from 1 to {TTL_S_MAX}")
        if body.node:
            validate_node_name(body.node)
        if body.labels:
            if body.role == "node" or self._registrar is None:
                raise bad_request("labels are for executors, which this token does not admit")
            await self._registrar.reserve_labels(body.labels)
        created = await self._tokens.create(body.node, body.ttl_seconds, body.role, body.labels)
        caller.set_subject(audit_user_of_join_token(created["token"]).credential)
        return _JoinToken(**created)

    @post(
        "/decube/v1/node-certificates",
        needs_own_credential("a join token, or the certificate of that node"),
        status=201,
        deferred_body=_KubeletClientCertRequest,
        body_bytes_max=JOIN_BYTES_MAX,
        example=_CSR_EXAMPLE,
    )
    async def issue_kubelet_client_cert(
        self, caller: RouteCaller, request: ApiRequest
    ) -> _NodeCertificate:
        """Issue or renew the client certificate of a node."""
        token = bearer_token(caller.header(b"authorization"))
        user = (
            None if token else _reject_anonymous(await self._access.authenticate_request(request))
        )
        body = await caller.read_body(_KubeletClientCertRequest)
        validate_node_name(body.node)
        caller.set_subject(body.node)
        # Before the token is verified: a retirement deletes that, and then raises the generation.
        generation = await self._registrar.remover.generation(body.node) if self._registrar else 0
        if user is None:
            is_same = self._certificates.csr_key_matches_certificate(
                body.node, body.request, body.previous, generation
            )
            await self._tokens.authorize_node_certificate_request(
                token, body.node, is_rejoining=is_same
            )
            request.user = audit_user_of_join_token(token)
        else:
            if node_name_of_user(user) != body.node:
                message = f'"{user.name}" cannot get a certificate of node "{body.node}"'
                raise StatusError("Forbidden", message)
            if request.impersonator is not None:
                # The certificate would outlive the permission to impersonate.
                self._access.authorize_node_credential_issuance(request.impersonator)
            elif user.method != "token":
                generation = user.generation  # The node may have been retired a moment ago.
        now = self._clock.now()
        return _NodeCertificate(self._certificates.sign(body.node, body.request, now, generation))

    @post(
        "/decube/v1/kubelet-certificates",
        authorized_by_handler("that node, or the role `cluster-admin`"),
        status=201,
        seat="none",
        deferred_body=_KubeletServingCertRequest,
        example={**_CSR_EXAMPLE, "addresses": ["192.0.2.11"]},
    )
    async def issue_kubelet_serving_cert(
        self, caller: RouteCaller, request: ApiRequest
    ) -> _NodeCertificate:
        """Issue the serving certificate of a node's kubelet API."""
        user = _reject_anonymous(caller.user)
        body = await caller.read_body(_KubeletServingCertRequest)
        validate_node_name(body.node)
        caller.set_subject(body.node)
        try:
            addresses = [ip_address(address) for address in body.addresses]
        except ValueError as error:
            raise bad_request(f"addresses: {error}") from error
        if request.impersonator is not None or node_name_of_user(user) != body.node:
            # The agent in a server uses the administrator's kubeconfig.
            self._access.authorize_node_credential_issuance(request.impersonator or user)
        service_cidrs = await self._list_service_cidrs()
        signer, now = self._certificates, self._clock.now()
        certificate = signer.sign_kubelet_serving_csr(
            body.node, body.request, addresses, service_cidrs, now
        )
        return _NodeCertificate(certificate, signer.identity.client_ca.certificate.decode())

    async def _list_service_cidrs(self) -> list[str]:
        """Return the configured Service IP ranges, and those of all ServiceCIDR objects."""
        cidrs = list(self._networks.service_cidrs)
        for added in await self._listers.list_objects(SERVICE_CIDRS):
            cidrs += added.get("spec", {}).get("cidrs") or ()
        return cidrs


def _reject_anonymous(user: User) -> User:
    """Return the user who asks for a certificate. An anonymous one gets none for any node."""
    if user is ANONYMOUS:
        raise StatusError("Forbidden", f'"{user.name}" cannot get a certificate of a node')
    return user
