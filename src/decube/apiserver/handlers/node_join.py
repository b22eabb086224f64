"""The endpoints below `/decube/v1/` through which machines join the cluster.

GET  authority              the CA certificate; public
GET  authorities            the CAs to trust, which are two during a rotation; public
GET  kubelet-authority      the certificate of the CA of the kubelet APIs; public
POST node-tokens            a new join token; for cluster-admins
POST node-certificates      a client certificate, for a join token or to renew the node's own
POST kubelet-certificates   the serving certificate of a node's kubelet API
POST join/ROLE              register a machine as node, executor or server; needs a join token
POST retirements/NAME       remove a machine and lock it out; for cluster-admins
"""

from __future__ import annotations

from ipaddress import ip_address
from typing import TYPE_CHECKING, Annotated, Final, TypeVar

import msgspec

from decube.access.users import ANONYMOUS, User
from decube.apiserver.handlers.machine_join import MachineJoinHandler, MachineRegistrar, is_dry_run
from decube.apiserver.handlers.retirement import RetirementHandler
from decube.apiserver.http.responses import Response, json_response, path_not_found_error
from decube.apiserver.identity.join_tokens import (
    TTL_S_MAX,
    JoinTokenManager,
    audit_user_of_join_token,
)
from decube.kit.http.messages import bearer_token
from decube.kube.errors import StatusError, bad_request
from decube.kube.kinds import SERVICE_CIDRS
from decube.kube.node_users import node_name_of_user
from decube.kube.validation.formats import subdomain
from decube.model.joining import JOIN_ROUTE, RETIREMENTS_ROUTE, JoinRequest, RetirementRequest, Role

if TYPE_CHECKING:
    from decube.apiserver.auth.access_control import ApiServerAccessControl
    from decube.apiserver.http.request import ApiRequest
    from decube.apiserver.identity.signers import NodeCertificateSigner
    from decube.kit.clock import Clock
    from decube.registry.cache.listers import ObjectLister
    from decube.registry.service import Registry

_T = TypeVar("_T")
JOIN_PATH: Final = "/decube/v1/"
_CREATED: Final = 201
_JOIN_BYTES_MAX: Final = 64 << 10
"""A join token is verified for the name in the body, which is therefore read first."""
_PEM: Final = b"application/x-pem-file"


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


class NodeJoinHandler:
    """Issues join (bootstrap) tokens, and the client and serving certificates of kubelets."""

    def __init__(  # noqa: PLR0913 - one argument per dependency
        self,
        access: ApiServerAccessControl,
        certificates: NodeCertificateSigner,
        registry: Registry,
        listers: ObjectLister,
        clock: Clock,
        *,
        registrar: MachineRegistrar | None,
    ) -> None:
        self._access = access
        self._certificates = certificates
        self._networks = registry.networks
        self._listers = listers
        self._clock = clock
        self._tokens = JoinTokenManager(registry, listers, clock, certificates)
        self._registrar = registrar
        self._machines: MachineJoinHandler | None = None
        self._retirements: RetirementHandler | None = None
        if registrar is not None:
            self._retirements = RetirementHandler(
                self._tokens, registry, listers, registrar.remover
            )
            self._machines = MachineJoinHandler(self._tokens, listers, registrar, self._retirements)

    async def handle(self, request: ApiRequest) -> Response:
        """Serve a join, or a request for a join token or a certificate. Raises `StatusError`."""
        route = (request.method, request.path.removeprefix(JOIN_PATH))
        if request.method == "GET":
            return self._serve_cas(route[1])
        if route == ("POST", "node-tokens"):
            return await self._create_join_token(request)
        if route == ("POST", "node-certificates"):
            return await self._issue_kubelet_client_cert(request)
        if route == ("POST", "kubelet-certificates"):
            return await self._issue_kubelet_serving_cert(request)
        return await self._join_or_retire(request)

    async def _join_or_retire(self, request: ApiRequest) -> Response:
        if self._machines and request.method == "POST" and request.path.startswith(JOIN_ROUTE):
            if not (token := bearer_token(request.header(b"authorization"))):
                raise StatusError("Unauthorized", "the request needs a join token")
            return await self._machines.handle(
                request, token, await _read_machine_join_request(request)
            )
        is_retirement = request.method == "POST" and request.path.startswith(RETIREMENTS_ROUTE)
        if self._retirements and is_retirement:
            return await self._retire_machine(self._retirements, request)
        raise path_not_found_error()

    async def _retire_machine(self, handler: RetirementHandler, request: ApiRequest) -> Response:
        name = request.object_name = request.path.removeprefix(RETIREMENTS_ROUTE)
        user = await self._access.authenticate_request(request)
        self._access.require_cluster_admin(user, "retire machines")
        _validate_node_name(name)
        body = _decode_request_body(await request.read_body() or b"{}", RetirementRequest)
        dry_run, found = is_dry_run(request), await handler.inspect(name)
        if not dry_run:
            if not (found.is_known or body.allows_unknown):
                raise StatusError("NotFound", f'no machine is called "{name}"')
            await handler.retire(name, user.name)
        return json_response(msgspec.to_builtins(found))

    def _serve_cas(self, name: str) -> Response:
        if name == "authority":
            return Response(200, self._certificates.ca_pem, _PEM)
        if name == "kubelet-authority":
            return Response(200, self._certificates.kubelet_ca_pem, _PEM)
        if name == "authorities":
            return json_response(msgspec.to_builtins(self._certificates.identity.trusted_cas()))
        raise path_not_found_error()

    async def _create_join_token(self, request: ApiRequest) -> Response:
        self._access.authorize_node_credential_issuance(
            await self._access.authenticate_request(request)
        )
        body = _decode_request_body(await request.read_body(), _JoinTokenRequest)
        if not 1 <= body.ttl_seconds <= TTL_S_MAX:
            raise bad_request(f"ttlSeconds must be from 1 to {TTL_S_MAX}")
        if body.node:
            _validate_node_name(body.node)
        if body.labels:
            if body.role == "node" or self._registrar is None:
                raise bad_request("labels are for executors, which this token does not admit")
            await self._registrar.reserve_labels(body.labels)
        created = await self._tokens.create(body.node, body.ttl_seconds, body.role, body.labels)
        request.object_name = audit_user_of_join_token(created["token"]).credential
        return json_response(created, _CREATED)

    async def _issue_kubelet_client_cert(self, request: ApiRequest) -> Response:
        token = bearer_token(request.header(b"authorization"))
        user = None if token else await self._authenticate_user(request)
        content = await request.read_body(_JOIN_BYTES_MAX)
        body = _decode_request_body(content, _KubeletClientCertRequest)
        _validate_node_name(body.node)
        request.object_name = body.node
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
        certificate = self._certificates.sign(body.node, body.request, now, generation)
        return json_response({"certificate": certificate}, _CREATED)

    async def _issue_kubelet_serving_cert(self, request: ApiRequest) -> Response:
        user = await self._authenticate_user(request)
        body = _decode_request_body(await request.read_body(), _KubeletServingCertRequest)
        _validate_node_name(body.node)
        request.object_name = body.node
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
        # With `ca`, the agent verifies the certificates of its clients.
        ca = signer.identity.client_ca.certificate.decode()
        return json_response({"certificate": certificate, "ca": ca}, _CREATED)

    async def _authenticate_user(self, request: ApiRequest) -> User:
        """Return the user who asks for a certificate. An anonymous one gets none for any node."""
        user = await self._access.authenticate_request(request)
        if user is ANONYMOUS:
            raise StatusError("Forbidden", f'"{user.name}" cannot get a certificate of a node')
        return user

    async def _list_service_cidrs(self) -> list[str]:
        """Return the configured Service IP ranges, and those of all ServiceCIDR objects."""
        cidrs = list(self._networks.service_cidrs)
        for added in await self._listers.list_objects(SERVICE_CIDRS):
            cidrs += added.get("spec", {}).get("cidrs") or ()
        return cidrs


async def _read_machine_join_request(request: ApiRequest) -> JoinRequest:
    machine = _decode_request_body(await request.read_body(_JOIN_BYTES_MAX), JoinRequest)
    # The audit log has the path, but not the body.
    if request.path != JOIN_ROUTE + machine.role:
        raise bad_request(f"the role {machine.role} is not the one in the path")
    _validate_node_name(machine.name)
    if machine.replaces:
        _validate_node_name(machine.replaces)
    return machine


def _decode_request_body(content: bytes, body_type: type[_T]) -> _T:
    try:
        return msgspec.json.decode(content, type=body_type)
    except msgspec.MsgspecError as error:
        raise bad_request(f"the body of the request cannot be read: {error}") from error


def _validate_node_name(name: str) -> None:
    if problem := subdomain(name):
        raise bad_request(f'"{name}" is not the name of a node: {problem}')
