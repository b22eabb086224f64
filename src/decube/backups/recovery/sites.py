"""Requests each host of the Ingresses from the add-on's Traefik, as a visitor would.

It connects to the new machine, because DNS may still lead to the lost ones. With TLS, Traefik must
present the certificate of the Ingress' Secret. Any status below 500 is a response, except for the
page with which Traefik says that it has no route, or no endpoint for it.
"""

from __future__ import annotations

import asyncio
import base64
import re
from contextlib import closing, suppress
from http import HTTPStatus
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.backups.recovery.types import REPEAT, Gap
from decube.client.tls import insecure_tls_context
from decube.kit.errors import NotFound, system_reason
from decube.kit.tasks import for_each_concurrently
from decube.kube.kinds import INGRESSES, SECRETS, SERVICES
from decube.kube.metadata import key_of
from decube.kube.networks import uses_address_pool
from decube.model.https import NAMESPACE, NO_ROUTE

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.backups.recovery.attempt import Attempt
    from decube.kube.api import Ingress

_TRAEFIK: Final = "traefik"
_TIMEOUT_S: Final = 10.0
_STATUS_LINE: Final = re.compile(rb"HTTP/1\.[01] ([0-9]{3})")
_RESPONSE_BYTES_MAX: Final = 4096
_PLAIN_PATH: Final = re.compile(r"/[\w./~-]*", re.ASCII)
_CERTIFICATE: Final = re.compile(rb"-----BEGIN CERTIFICATE-----([^-]+)")


class SiteResults(NamedTuple):
    """The URLs that respond, those that seem to have no route, and the others by namespace.

    An application in Go has the same page for a path that it lacks, so the second are no gaps.
    """

    responding: list[str]
    unrouted: list[str]
    gaps: list[tuple[str, Gap]]


class _Response(NamedTuple):
    status: int
    certificate: bytes | None
    is_unrouted: bool


class _Site(NamedTuple):
    """`secret` is None without TLS, and "" for Traefik's default certificate."""

    namespace: str
    ingress: str
    host: str
    path: str
    secret: str | None

    @property
    def url(self) -> str:
        return f"{'http' if self.secret is None else 'https'}://{self.host}"


async def check_sites(attempt: Attempt) -> SiteResults:
    """Request each site once. Raises the `DecubeError` of the API."""
    results = SiteResults([], [], [])
    try:
        service = await attempt.api.get(SERVICES, NAMESPACE, _TRAEFIK)
    except NotFound:
        return results
    entries = service.get("status", {}).get("loadBalancer", {}).get("ingress") or ()
    pool = [entry["ip"] for entry in entries if entry.get("ip") and uses_address_pool(service)]
    address = next(iter(pool), attempt.recovery.host)
    ingresses = (await attempt.api.list(INGRESSES, {}))[0]
    sites = {site.url: site for ingress in ingresses for site in _sites_of(ingress)}

    async def check(site: _Site) -> None:
        try:
            response = await _request(site, address)
        except OSError as error:
            reason = "" if isinstance(error, TimeoutError) else f": {system_reason(error)}"
            problem = f"it does not respond at {address}{reason}"
        else:
            if not (problem := await _find_problem(attempt, site, response, address)):
                (results.unrouted if response.is_unrouted else results.responding).append(site.url)
                return
        why = f"`decube why ingress/{site.ingress} -n {site.namespace}`"
        results.gaps.append((site.namespace, Gap(site.url, problem, f"see {why}, and {REPEAT}")))

    await for_each_concurrently(sites.values(), check)
    gaps = sorted(results.gaps, key=lambda pair: pair[1].subject)
    return SiteResults(sorted(results.responding), sorted(results.unrouted), gaps)


def _sites_of(ingress: Ingress) -> Iterator[_Site]:
    spec = ingress["spec"]
    if spec.get("ingressClassName", _TRAEFIK) != _TRAEFIK:
        return
    entries = spec.get("tls") or ()
    secrets = {host: tls.get("secretName", "") for tls in entries for host in tls.get("hosts", ())}
    for rule in spec.get("rules") or ():
        host, paths = rule.get("host", ""), rule.get("http", {}).get("paths") or ()
        if host and paths and not host.startswith("*"):
            path = paths[0].get("path") or ""
            secret = secrets.get(host, secrets.get(f"*.{host.partition('.')[2]}"))
            yield _Site(
                *key_of(ingress), host, path if _PLAIN_PATH.fullmatch(path) else "/", secret
            )


async def _find_problem(attempt: Attempt, site: _Site, response: _Response, address: str) -> str:
    if response.status >= HTTPStatus.INTERNAL_SERVER_ERROR:
        return f"it responds with the status {response.status}"
    if site.secret:
        expected = await _read_certificate(attempt, site.namespace, site.secret)
        if response.certificate != expected:
            return f"it lacks its certificate; a new one needs DNS records that lead to {address}"
    return ""


async def _request(site: _Site, address: str) -> _Response:
    """Request a site. Raises `OSError`, which includes `TimeoutError`."""
    async with asyncio.timeout(_TIMEOUT_S):
        if site.secret is None:
            reader, writer = await asyncio.open_connection(address, 80)
        else:
            tls = insecure_tls_context()
            reader, writer = await asyncio.open_connection(
                address, 443, ssl=tls, server_hostname=site.host
            )
        with closing(writer):
            session = writer.get_extra_info("ssl_object")
            certificate = session.getpeercert(binary_form=True) if session else None
            writer.write(f"GET {site.path} HTTP/1.1\r\nHost: {site.host}\r\n\r\n".encode())
            beginning = await reader.read(_RESPONSE_BYTES_MAX)
    found = _STATUS_LINE.match(beginning)
    status = int(found[1]) if found else HTTPStatus.BAD_GATEWAY
    return _Response(status, certificate, beginning.endswith(NO_ROUTE))


async def _read_certificate(attempt: Attempt, namespace: str, name: str) -> bytes:
    """Return the first certificate of a Secret as DER, or b"" without one."""
    with suppress(NotFound, KeyError, ValueError):
        secret = await attempt.api.get(SECRETS, namespace, name)
        if found := _CERTIFICATE.search(base64.b64decode(secret["data"]["tls.crt"])):
            return base64.b64decode(found[1])
    return b""
