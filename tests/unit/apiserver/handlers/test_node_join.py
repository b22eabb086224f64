"""Tokens let only new nodes in, for a limited time."""

from __future__ import annotations

import asyncio
from ipaddress import ip_address
from typing import TYPE_CHECKING, Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.verification import PolicyBuilder, Store, VerificationError
from tests.support.cache_lag import LaggingStore
from tests.support.orchestrator.api_servers import JsonResponse, OwnApi, Request
from tests.support.store.backends import embedded

from decube.kit.crypto.certificates import read_certificates
from decube.kube.kinds import built_in_kind
from decube.registry.options import WriteOptions

if TYPE_CHECKING:
    from collections.abc import AsyncIterator


@pytest.fixture
async def api() -> AsyncIterator[OwnApi]:
    async with embedded() as store:
        made = OwnApi(LaggingStore(store, 0.02), with_admission=True)
        await made.start()
        system = {"metadata": {"name": "kube-system"}}
        await made.registry.create(built_in_kind("v1", "Namespace"), system, WriteOptions())
        yield made


def request_of(key: ec.EllipticCurvePrivateKey) -> str:
    builder = x509.CertificateSigningRequestBuilder().subject_name(x509.Name([]))
    return builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM).decode()


KEY = ec.generate_private_key(ec.SECP256R1())


async def join(api: OwnApi, token: str, node: str = "new", request: str = "") -> JsonResponse:
    body = {"node": node, "request": request or request_of(KEY)}
    return await api.send(Request("POST", "/decube/v1/node-certificates", body, token=token))


async def token(api: OwnApi, **expected: object) -> str:
    made = await api.send(Request("POST", "/decube/v1/node-tokens", expected))
    assert made.status == 201
    found: str = made.item["token"]
    return found


async def test_a_token_gives_a_certificate_for_a_node(api: OwnApi) -> None:
    response = await join(api, await token(api))
    (certificate,) = read_certificates(response.item["certificate"].encode())
    assert certificate.subject.rfc4514_string() == "CN=system:node:new,O=system:nodes"
    assert certificate.public_key() == KEY.public_key()


async def test_tokens_are_limited(api: OwnApi) -> None:
    only, any_name = await token(api, node="one"), await token(api, ttlSeconds=60)
    texts: dict[str, Any] = {}
    texts["other name"] = (await join(api, only)).item["message"]
    texts["wrong"] = (await join(api, any_name.replace(".", ".x", 1))).item["message"]
    texts["request"] = (await join(api, any_name, request="x")).item["message"]
    node = {"metadata": {"name": "old"}}
    await api.registry.create(built_in_kind("v1", "Node"), node, WriteOptions())
    texts["in use"] = (await join(api, any_name, "old")).item["message"]
    await api.clock.advance(61)
    texts["late"] = (await join(api, any_name)).item["message"]
    assert texts == {
        "other name": 'the token is only for a node named "one"',
        "wrong": "the token is not valid",
        "request": texts["request"],
        "in use": 'node "old" exists: delete it first, or give this machine another name',
        "late": "the token has expired: create another with `decube nodes token create`",
    }
    assert "cannot be read" in texts["request"]


async def test_concurrent_requests_delete_the_same_expired_token(api: OwnApi) -> None:
    """All but one failed with 404, and a join still found the token in the watch cache."""
    expired = await token(api, ttlSeconds=60)
    await api.clock.advance(61)
    assert len(set(await asyncio.gather(*(token(api) for _ in range(5))))) == 5
    assert (await join(api, expired)).item["message"] == "the token is not valid"


async def test_a_malformed_token_does_not_stop_the_others(api: OwnApi) -> None:
    """Creating any token failed with an internal error until the Secret was deleted."""
    metadata = {"name": "node-token-bad", "namespace": "kube-system"}
    secret = {"metadata": metadata, "type": "decube.io/node-token", "data": {"hash": "/w=="}}
    await api.registry.create(built_in_kind("v1", "Secret"), secret, WriteOptions())
    assert (await join(api, "bad.x.y")).status == 401
    assert (await join(api, await token(api))).status == 201


async def kubelet_certificate(api: OwnApi, *addresses: str) -> x509.Certificate:
    body = {"node": "new", "request": request_of(KEY), "addresses": addresses}
    issued = (await api.send(Request("POST", "/decube/v1/kubelet-certificates", body))).item
    return read_certificates(issued["certificate"].encode())[0]


async def test_a_kubelet_certificate_never_names_the_api_as_pods_do(api: OwnApi) -> None:
    """Pods trust the kubelets' CA."""
    added = {"metadata": {"name": "more"}, "spec": {"cidrs": ["10.50.0.0/24"]}}
    created = await api.send(Request("POST", "/apis/networking.k8s.io/v1/servicecidrs", added))
    assert created.status == 201
    reserved = ("10.96.0.1", "::ffff:10.96.0.1", "10.50.0.1", "127.0.0.6", "::1%lo", "::")
    certificate = await kubelet_certificate(api, *reserved, "192.0.2.1", "2001:db8::1")
    names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert [str(name.value) for name in names] == ["192.0.2.1", "2001:db8::1"]
    body = {"node": "new", "request": request_of(KEY), "addresses": ["kubernetes.default.svc"]}
    assert (await api.send(Request("POST", "/decube/v1/kubelet-certificates", body))).status == 400


async def test_kubeconfigs_do_not_trust_the_certificate_of_a_kubelet(api: OwnApi) -> None:
    """A node that got one for the address of a server could pose as the API."""
    certificate = await kubelet_certificate(api, "192.0.2.1")

    async def is_trusted_by(authority: str) -> bool:
        published = await api.exchange(Request("GET", f"/decube/v1/{authority}"))
        policy = PolicyBuilder().store(Store(read_certificates(published.content)))
        address = x509.IPAddress(ip_address("192.0.2.1"))
        try:
            policy.time(api.clock.now()).build_server_verifier(address).verify(certificate, [])
        except VerificationError:
            return False
        return True

    assert await is_trusted_by("kubelet-authority")
    assert not await is_trusted_by("authority")
