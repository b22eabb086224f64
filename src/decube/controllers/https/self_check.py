"""Tries what the CA will do before an order, because the CA counts failed validations.

Users choose the host names, so the check never connects to loopback, link-local or metadata
addresses, and reports no content. Of redirects, it follows only that to HTTPS at the same address.
"""

from __future__ import annotations

import asyncio
import ssl
from http import HTTPStatus
from typing import TYPE_CHECKING, Final

from decube.controllers.https.name_servers import resolve_addresses
from decube.kit.errors import system_reason
from decube.kit.http.outgoing import Dialer, OutgoingResponse, send_request
from decube.kit.net.denied_addresses import denial_reason, read_address
from decube.model.https import CHALLENGE_PATH, AcmeSettings, CertificateProblem

if TYPE_CHECKING:
    from collections.abc import Sequence

TOKEN: Final = "decube-self-check"  # noqa: S105 - public
NOT_ROUTED: Final = "ChallengeNotRouted"
_PATH: Final = f"{CHALLENGE_PATH}{TOKEN}"
_TIMEOUT_S: Final = 5.0
_BODY_BYTES_MAX: Final = 16 * 1024
_ADDRESSES_MAX: Final = 16
_ADDON_HINT: Final = "run `decube addons enable ingress`, which also updates the add-on"


async def check_host(
    host: str, expected: str, nodes: Sequence[str], settings: AcmeSettings
) -> CertificateProblem | None:
    """Return why the CA could not validate a host. `nodes` are the addresses of Traefik."""
    nodes = nodes[:_ADDRESSES_MAX]
    for node, result in zip(nodes, await _fetch_all(nodes, host, expected), strict=True):
        if isinstance(result, int):  # A node that is down may not be in DNS.
            cause = f"Traefik at {node} does not pass on challenges for {host}: status {result}"
            return _problem(NOT_ROUTED, cause, _ADDON_HINT)
    if not settings.self_check:
        return None
    return await _check_through_dns(host, expected, nodes, settings.resolver)


async def _check_through_dns(
    host: str, expected: str, nodes: Sequence[str], resolver: str
) -> CertificateProblem | None:
    targets = f"a node ({', '.join(nodes[:3])})" if nodes else "a node"
    dns_hint = f"point the DNS records of {host} at {targets}"
    addresses = sorted(set(await resolve_addresses(host, resolver)))[:_ADDRESSES_MAX]
    if not addresses:
        return _problem("HostNotInDns", f"DNS has no address for {host}", dns_hint)
    for address in addresses:
        if reason := denial_reason(read_address(address)):
            return _problem("WrongAddress", f"DNS gives {address} for {host}, {reason}", dns_hint)
    results = dict(zip(addresses, await _fetch_all(addresses, host, expected), strict=True))
    for address, result in results.items():
        if isinstance(result, int):
            cause = f"DNS gives {address} for {host}, where another server has port 80"
            cause += f", or a proxy does not pass on challenges: status {result}"
            return _problem("WrongAddress", cause, dns_hint if nodes else _ADDON_HINT)
    if None in results.values():  # This machine may lack a route to the others, as with IPv6.
        return None
    cause = f"port 80 of {host} ({addresses[0]}) is unreachable: {results[addresses[0]]}"
    hint = f"open port 80 in firewalls, and {dns_hint}; see `decube manual https#problems`"
    return _problem("Port80Unreachable", cause, hint if nodes else _ADDON_HINT)


def _problem(reason: str, message: str, next_step: str) -> CertificateProblem:
    return CertificateProblem(reason, message, next_step, is_transient=True)


async def _fetch_all(addresses: Sequence[str], host: str, expected: str) -> list[int | str | None]:
    """Return for each address None, the status of a wrong response, or why there is none."""

    async def fetch(address: str) -> int | str | None:
        try:
            async with asyncio.timeout(2 * _TIMEOUT_S):
                response = await _get_challenge(address, host, None)
                if response.headers.get("location") in {
                    f"https://{host}{port}{_PATH}" for port in ("", ":443")
                }:
                    response = await _get_challenge(address, host, _unverified_context())
        except TimeoutError:
            return "timed out"
        except OSError as error:
            return system_reason(error)
        except ValueError:  # a large page
            return HTTPStatus.OK.value
        return None if response.body == expected.encode() else response.status

    return await asyncio.gather(*map(fetch, addresses))


async def _get_challenge(address: str, host: str, tls: ssl.SSLContext | None) -> OutgoingResponse:
    async def resolve(_host: str, _port: int) -> list[str]:
        return [address]

    url, dialer = f"{'https' if tls else 'http'}://{host}{_PATH}", Dialer({}, resolve)
    return await send_request(
        "GET", url, timeout_s=_TIMEOUT_S, bytes_max=_BODY_BYTES_MAX, tls=tls, dialer=dialer
    )


def _unverified_context() -> ssl.SSLContext:
    """Return a context that accepts any certificate, as a CA does: the host may have none yet."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context
