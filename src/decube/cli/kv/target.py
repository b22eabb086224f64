"""Connects `decube kv` to etcd endpoints."""

from __future__ import annotations

import asyncio
import re
import socket
import ssl
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Annotated, Final

from cyclopts import Parameter

from decube.cli.options import TIMEOUT_DEFAULT, Address, Credentials, Timeout
from decube.cli.server_selection import local_data_directory, open_client, read_secured_server
from decube.client.hints import HINTS_BY_REASON
from decube.client.logins import find_login
from decube.client.rest import DEFAULT_ADDRESS, RestClient
from decube.client.tls import handshake_error
from decube.client.tokens import is_token_given
from decube.kit.errors import NOT_SENT, Compacted, Invalid, Unavailable, system_reason
from decube.kit.net.unix_sockets import OWNER_SOCKET
from decube.store.types import LeaseId

if TYPE_CHECKING:
    from pathlib import Path

    from decube.store.remote import RemoteStore


_LEASE_DIGITS: Final = re.compile(r"[0-9a-fA-F]{1,16}", re.ASCII)
_PROBE_S_MAX: Final = 2.0
_TLS_HINT: Final = "with TLS, write https://HOST:PORT and give the CA with --cacert"
_FUTURE_HINT: Final = "the store has not reached this revision: leave it out to use the latest"
_LOGIN_HINT: Final = (
    "a login does not apply to the etcd port: give its certificates with --cacert, --cert and "
    "--key, or run this as the owner on the server's machine; to list keys, "
    "`decube kv get --prefix --keys-only` needs only the login"
)


@Parameter(name="*")
@dataclass(frozen=True, kw_only=True)
class EtcdTarget(Credentials):
    """The etcd endpoints: `--endpoints`, or the ones that the server at `address` reports."""

    endpoints: Annotated[
        str,
        Parameter(
            env_var="DECUBE_ENDPOINTS",
            help="The etcd endpoints, by commas; by default those of the server at --address.",
            group="Connection",
        ),
    ] = ""
    address: Address = DEFAULT_ADDRESS
    timeout: Annotated[Timeout, Parameter(group="Connection")] = TIMEOUT_DEFAULT

    def with_owner_certificate(self) -> EtcdTarget:
        """Select the socket of a local secured server, and add its TLS files unless given.

        The given files are for the etcd port: the REST port can have another CA.
        """
        if self.endpoints:
            return self
        path: Path | None = local_data_directory() / OWNER_SOCKET
        if (
            self.address is not DEFAULT_ADDRESS
            or self.cacert is None
            or is_token_given(self.token_file)
        ):
            path = self._client().destination.socket
        server = None if path is None else read_secured_server(path.parent)
        if server is None:
            return self
        identity = self if self.cert or self.key_file else server.etcd_tls
        return replace(
            self,
            address=f"unix:{path}",
            cacert=self.cacert or server.etcd_tls.cacert,
            cert=identity.cert,
            key_file=identity.key_file,
        )

    def client_with_login(self) -> RestClient | None:
        """Return a client of the REST API if it has a token, and no option selects the port."""
        if self.endpoints or self.cert or self.key_file:
            return None
        # --cacert can be the CA of the etcd port; see `with_owner_certificate`.
        if self.cacert and self.address is DEFAULT_ADDRESS and not is_token_given(self.token_file):
            return None
        client = self._client()
        return client if client.token else None

    def _client(self) -> RestClient:
        return open_client(self.address, self.timeout.seconds, self, self.token_file)

    def resolved(self) -> tuple[str, ...]:
        """Return `--endpoints`, or else the etcd endpoints that the server reports."""
        given = tuple(part.strip() for part in self.endpoints.split(",") if part.strip())
        if given:
            return given
        if self.endpoints:  # as from "$A,$B"
            raise Invalid(f'"{self.endpoints}" names no endpoint', field="endpoints")
        client = self._client()
        try:
            info = client.call("GET", "/node/info")
        except Unavailable as error:
            # The error's own hint is more specific than this guess.
            guess = "is the server running? --address selects it, or --endpoints the endpoints"
            raise Unavailable(
                f"cannot ask {self.address} for its etcd endpoints: {error.message}",
                hint=error.details.get("hint") or guess,
            ) from error
        addresses = info.get("etcd_address") or ""
        if not addresses:
            raise Invalid(
                f"the server at {self.address} does not report an etcd address",
                field="endpoints",
                hint="give the endpoints with --endpoints or DECUBE_ENDPOINTS",
            )
        return tuple(part.strip() for part in str(addresses).split(","))


async def run_with_store[Result](
    target: EtcdTarget,
    work: Callable[[RemoteStore], Awaitable[Result]],
    *,
    chosen_by: str = "--endpoints or DECUBE_ENDPOINTS",
    patient: bool = False,
    needs_all_keys: bool = True,
) -> Result:
    """Connect to the store and run `work` on it. Error hints name the option `chosen_by`.

    With `patient`, unreachable endpoints are retried until the timeout. Without `needs_all_keys`,
    ranges and watches leave out the keys that a guarded store does not show to this user.
    """
    from decube.cli.kv.owner import with_owner_token
    from decube.store.remote import RemoteOptions, RemoteStore
    from decube.store.remote import TlsOptions as StoreTls
    from decube.store.remote.errors import NO_LEADER

    target, tls = target.with_owner_certificate(), None
    if target.is_given:
        tls = StoreTls(ca_file=target.cacert, cert_file=target.cert, key_file=target.key_file)
    endpoints, timeout_s = target.resolved(), target.timeout.seconds
    options = RemoteOptions(
        endpoints=endpoints,
        tls=tls,
        needs_all_keys=needs_all_keys,
        request_timeout_s=timeout_s,
        patient=patient,
        # A refused connection is reported at once; a silent endpoint can use its whole share.
        connect_timeout_s=timeout_s / len(endpoints),
    )
    store = RemoteStore(await asyncio.to_thread(with_owner_token, options))
    try:
        return await work(store)
    except Unavailable as error:
        if error.details.get("reason") == NO_LEADER:
            raise _no_primary_error(endpoints, chosen_by) from error
        hint = f"is this an etcd endpoint? {chosen_by} selects another; {_TLS_HINT}"
        if error.details.get("reason") == NOT_SENT:
            await asyncio.to_thread(_diagnose_connection, endpoints[0], target, hint)
        if error.details.get("reason") not in HINTS_BY_REASON:
            error.details = {"hint": hint, **error.details}
        raise
    finally:
        await store.close()


@contextmanager
def revision_hints(*, compacted: str) -> Iterator[None]:
    """Add a hint to the error for a revision that is before or after the store's history."""
    try:
        yield
    except Compacted as error:
        error.details = {"hint": compacted, **error.details}
        raise
    except Invalid as error:
        if error.details.get("field") == "revision":  # An error of the REST API has only details.
            error.details = {"hint": _FUTURE_HINT, **error.details}
        raise


def _no_primary_error(endpoints: Sequence[str], chosen_by: str) -> Unavailable:
    return Unavailable(
        f"no primary is reachable from {', '.join(endpoints)}: the store has no leader",
        hint=f"`decube replication status` shows the roles of all servers; {chosen_by} selects one",
    )


def _diagnose_connection(endpoint: str, target: EtcdTarget, hint: str) -> None:
    """Raise `Unavailable` with the cause of a failed connection, and a hint for it."""
    from decube.store.remote.options import Endpoint

    parsed = Endpoint.parse(endpoint)
    address = parsed.address
    wait_s = min(target.timeout.seconds, _PROBE_S_MAX)
    try:
        with socket.create_connection(address, wait_s) as plain:
            if parsed.tls or target.is_given:
                context = target.context()
                context.set_alpn_protocols(["h2"])
                with context.wrap_socket(plain, server_hostname=address[0]) as connection:
                    connection.recv(1)  # in TLS 1.3 the server rejects a client after the handshake
    except ssl.SSLError as error:
        failure = handshake_error(parsed.target, error)
        login = find_login(None if target.address is DEFAULT_ADDRESS else target.address)
        if login is not None and not (target.endpoints or target.is_given):
            failure.details = {"hint": _LOGIN_HINT}
        raise failure from error
    except TimeoutError:
        return
    except OSError as error:
        reason = system_reason(error)
        raise Unavailable(f"cannot reach {parsed.target}: {reason}", hint=hint) from error


def parse_lease_id(text: str) -> LeaseId:
    """Return a lease id from hexadecimal digits, as etcdctl prints them, also after `lease-`."""
    digits = text.removeprefix("lease-")
    if not _LEASE_DIGITS.fullmatch(digits):
        raise Invalid(
            f'"{text}" is not a lease: write its hexadecimal digits, 16 at most', field="lease"
        )
    value = int(digits, 16)
    # etcd's ids are int64. Negative ones are printed as two's complement.
    return LeaseId(value - (1 << 64) if value >= 1 << 63 else value)
