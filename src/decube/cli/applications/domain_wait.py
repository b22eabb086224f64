"""Waits until the domains of an application work, or finds the cause why they do not.

A domain works when its Ingress has addresses, its Secret has a certificate, and each address that
this machine can reach serves that certificate. DNS and port 80 are the servers' check.
"""

import asyncio
import base64
import ssl
from contextlib import closing, suppress
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.applications.addresses import addresses_of
from decube.cli.applications.display import print_progress
from decube.cli.applications.domain_setup import INGRESS
from decube.cli.https.status import SECRETS, problem_of, secret_value
from decube.cli.orchestrator.apply import get_or_none
from decube.kit.clock import SystemClock
from decube.kit.crypto.summary import summarize_certificate
from decube.kit.errors import Denied, Unavailable
from decube.model import https

if TYPE_CHECKING:
    from decube.applications.objects import Application
    from decube.client.kubernetes.resource import Object

WAIT_S: Final = 120.0
_LASTING_S: Final = 15.0
"""After that, an obstacle that waiting rarely removes ends the wait."""
_POLL_S: Final = 0.3
_PROBE_S: Final = 2.0
_ADDRESSES_MAX: Final = 16
_END_OF_CERTIFICATE: Final = b"-----END CERTIFICATE-----"
_RETRIES: Final = "DeCube keeps trying, and `decube https status` shows the state"


class _Obstacle(NamedTuple):
    """Why a domain does not work yet. Without a next step, it is only worth a warning."""

    cause: str
    next_step: str = ""
    is_transient: bool = False


async def wait_for_domains(application: Application, running: str, timeout_s: float) -> None:
    """Wait for all domains. Raises `Unavailable`, whose message starts with `running`."""
    clock, first_seen_s = SystemClock(), dict[tuple[str, str], float]()
    deadline_s, finished = clock.monotonic_s() + timeout_s, set[str]()
    while True:
        try:
            obstacles = await _find_obstacles(application, finished)
        except Unavailable:  # as during a failover
            if clock.monotonic_s() >= deadline_s:
                raise
            await clock.sleep(_POLL_S)
            continue
        now_s = clock.monotonic_s()
        for host, obstacle in obstacles.items():
            if (host, obstacle.cause) not in first_seen_s:
                first_seen_s[host, obstacle.cause] = now_s
                print_progress(f"{host}: waiting: {obstacle.cause}")
            has_lasted = now_s - first_seen_s[host, obstacle.cause] >= _LASTING_S
            if now_s >= deadline_s or (has_lasted and not obstacle.is_transient):
                if obstacle.next_step:
                    message = f"{running}, but {host} does not work: {obstacle.cause}"
                    raise Unavailable(message, hint=obstacle.next_step)
                print_progress(f"warning: {host}: {obstacle.cause}")
                finished.add(host)
        if obstacles.keys() <= finished:
            return
        await clock.sleep(_POLL_S)


async def _find_obstacles(application: Application, finished: set[str]) -> dict[str, _Obstacle]:
    """Return the obstacle of each unfinished host, and add those that work to `finished`."""
    obstacles = {}
    for ingress in (await application.read(["Ingress"])).values():
        if (host := ingress["spec"]["rules"][0]["host"]) in finished:
            continue
        if obstacle := await _find_obstacle(application, ingress, host):
            obstacles[host] = obstacle
        else:
            finished.add(host)
            _print_notes(ingress, host)
    return obstacles


async def _find_obstacle(application: Application, ingress: Object, host: str) -> _Obstacle | None:
    addresses, class_name = addresses_of(ingress), ingress["spec"].get("ingressClassName")
    if not addresses and class_name in (None, "traefik"):  # others need not report addresses
        step = f"ask an administrator to run `{INGRESS.command}`, which also says what it lacks"
        return _Obstacle("no ingress controller serves it", step, is_transient=bool(class_name))
    leaf = b""
    if tls := ingress["spec"].get("tls"):
        secret = await _read_certificate(application, tls[0]["secretName"])
        if not (leaf := _usable_leaf(secret, ingress)):
            return _explain_missing_certificate(ingress)
    addresses = addresses[:_ADDRESSES_MAX]
    results = await asyncio.gather(*(_serves(address, host, leaf) for address in addresses))
    if False in results:
        response = "has another certificate" if leaf else "responds with 404"
        return _Obstacle(f"{addresses[results.index(False)]} {response} for it")
    if addresses and True not in results:
        print_progress(f"warning: {host}: this machine cannot reach {addresses[0]} to try it")
    return None


async def _read_certificate(application: Application, name: str) -> Object | None:
    try:
        return await get_or_none(application.api, SECRETS.path(application.namespace, name))
    except Denied:
        secrets = await application.public_secrets()
        return next((secret for secret in secrets if secret["metadata"]["name"] == name), None)


def _issuer_of(ingress: Object) -> str:
    return str((ingress["metadata"].get("annotations") or {}).get(https.ISSUER_KEY, ""))


def _usable_leaf(secret: Object | None, ingress: Object) -> bytes:
    """Return a Secret's certificate in DER, unless it has expired or is of the previous issuer."""
    labels, issuer = (
        (secret["metadata"].get("labels") if secret else None) or {},
        _issuer_of(ingress),
    )
    pem = secret_value(secret, "tls.crt").partition(_END_OF_CERTIFICATE)[0]
    with suppress(ValueError):
        end = summarize_certificate(pem + _END_OF_CERTIFICATE).validity.not_after
        if labels.get(https.ISSUER_KEY, issuer) == issuer and SystemClock().now() < end:
            return base64.b64decode(pem.rpartition(b"-----")[2])
    return b""


def _explain_missing_certificate(ingress: Object) -> _Obstacle:
    if problem := problem_of(ingress):
        return _Obstacle(problem.message, f"{problem.next_step}; {_RETRIES}", problem.is_transient)
    why = "`decube why ingress/{name} -n {namespace}`".format_map(ingress["metadata"])
    return _Obstacle("its certificate is not issued yet", f"see {why}; {_RETRIES}", True)  # noqa: FBT003


async def _serves(address: str, host: str, leaf: bytes) -> bool | None:
    """Return whether an address has the certificate, or else a route; None if it is unreachable."""
    # The certificate is compared with the Secret's, so this machine need not trust its CA.
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
    try:
        async with asyncio.timeout(_PROBE_S):
            reader, writer = await asyncio.open_connection(address, 443 if leaf else 80)
            with closing(writer):
                if leaf:
                    await writer.start_tls(tls, server_hostname=host)
                    served = writer.get_extra_info("ssl_object").getpeercert(binary_form=True)
                    writer.transport.abort()  # an orderly end would outlast the event loop
                    return bool(served == leaf)
                writer.write(f"GET / HTTP/1.0\r\nHost: {host}\r\n\r\n".encode())
                return not (await reader.read(4096)).endswith(https.NO_ROUTE)
    except OSError:
        return None


def _print_notes(ingress: Object, host: str) -> None:
    if problem := problem_of(ingress):
        print_progress(f"warning: {host}: {problem.message}; {problem.next_step}")
    if _issuer_of(ingress) != https.ACME and (addresses := addresses_of(ingress)):
        trust = ", and to trust the CA that `decube https ca` prints" if _issuer_of(ingress) else ""
        print_progress(f"{host}: clients need a DNS record for {addresses[0]}{trust}")
