"""Downloads for a chart. Each address, also that of a redirect, must pass the server's policy.

Helm could download too, but it reaches loopback addresses without asking a proxy. Messages quote
neither a response nor a query, which can be a credential.
"""

from __future__ import annotations

import ssl
from http import HTTPStatus
from ipaddress import ip_network
from typing import TYPE_CHECKING, Final
from urllib.parse import urljoin, urlsplit

from decube.kit.crypto.trust import client_context
from decube.kit.http.outgoing import Dialer, send_request
from decube.kit.net.denied_addresses import denial_reason, read_address
from decube.kit.net.proxies import proxy_url_for
from decube.kit.tasks import run_in_network_thread
from decube.orchestrator.charts.failure import ChartFailure

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from decube.kit.http.outgoing import OutgoingResponse
    from decube.orchestrator.charts.inputs import ChartInputs
    from decube.orchestrator.options import ChartOptions

_REDIRECTS: Final = (301, 302, 303, 307, 308)
_REQUESTS_MAX: Final = 6
_TIMEOUT_S: Final = 30.0


def download_failure(url: str, problem: str) -> ChartFailure:
    """Return the failure to get a URL."""
    parts = urlsplit(url)
    shown = f"{parts.scheme}://{parts.netloc.rpartition('@')[2]}{parts.path}"
    return ChartFailure("DownloadFailed", f"cannot download {shown}: {problem}")


def is_same_origin(first: str, second: str) -> bool:
    """Return whether two URLs have the same scheme, host and port."""
    return urlsplit(first)[:2] == urlsplit(second)[:2]


class Downloader:
    """Sends the GET requests of one chart."""

    def __init__(self, options: ChartOptions, inputs: ChartInputs) -> None:
        self._allowed = [ip_network(network) for network in options.allowed_networks]
        self._dialer = Dialer() if options.use_proxy else Dialer({})
        self._inputs = inputs

    async def read(self, url: str, bytes_max: int, headers: Mapping[str, str]) -> bytes:
        """Return the body of a successful response. Raises `ChartFailure`."""
        response = await self.get(url, bytes_max, headers)
        if response.status != HTTPStatus.OK:
            raise download_failure(url, f"the server responds with status {response.status}")
        return response.body

    async def get(self, url: str, bytes_max: int, headers: Mapping[str, str]) -> OutgoingResponse:
        """Follow redirects, and return the last response. Raises `ChartFailure`."""
        for _ in range(_REQUESTS_MAX):
            try:
                dialer = await self._checked_dialer(url)
                is_secure = urlsplit(url).scheme == "https"
                response = await send_request(
                    "GET",
                    url,
                    timeout_s=_TIMEOUT_S,
                    bytes_max=bytes_max,
                    headers=headers,
                    tls=await run_in_network_thread(self._tls_context) if is_secure else None,
                    dialer=dialer,
                )
            except (OSError, ValueError) as error:
                raise download_failure(url, str(error)) from error
            if response.status not in _REDIRECTS:
                return response
            earlier, url = url, urljoin(url, response.headers.get("location", ""))
            if not is_same_origin(earlier, url):
                headers = {name: text for name, text in headers.items() if name != "Authorization"}
        raise download_failure(url, "there are too many redirects")

    async def _checked_dialer(self, url: str) -> Dialer:
        """Return a dialer that connects only to the addresses that were checked."""
        parts = urlsplit(url)
        if parts.scheme not in ("http", "https") or not parts.hostname:
            raise ValueError("the URL needs http:// or https:// and a host")
        has_proxy = bool(proxy_url_for(url, self._dialer.environment))
        try:
            addresses = await self._dialer.resolve(parts.hostname, parts.port or 0)
        except OSError:
            if not has_proxy:  # often only it can resolve the name
                raise
            addresses = []
        for address in addresses:
            if reason := denial_reason(read_address(address), self._allowed):
                remedy = "orchestrator.chart_allowed_networks permits it"
                raise ValueError(f"{address} is {reason}; {remedy}")

        async def resolve(_host: str, _port: int) -> Sequence[str]:
            return addresses

        return self._dialer._replace(resolve=resolve)

    def _tls_context(self) -> ssl.SSLContext:
        context = client_context()
        if self._inputs.ca_pem.strip():
            context.load_verify_locations(cadata=self._inputs.ca_pem)
        if self._inputs.spec.get("insecureSkipTLSVerify"):
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        return context
