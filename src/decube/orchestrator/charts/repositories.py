"""Gets the archive of a chart: from the object, a URL, a chart repository or an OCI registry."""

from __future__ import annotations

import asyncio
import base64
import hashlib
import json
import re
from http import HTTPStatus
from typing import TYPE_CHECKING, Final
from urllib.parse import quote, urlencode, urljoin, urlsplit

import yaml

from decube.orchestrator.charts.downloads import Downloader, download_failure, is_same_origin
from decube.orchestrator.charts.failure import ChartFailure

if TYPE_CHECKING:
    from collections.abc import Iterable

    from decube.orchestrator.charts.inputs import ChartInputs
    from decube.orchestrator.options import ChartOptions

_ARCHIVE_BYTES_MAX: Final = 20 * 2**20
_INDEX_BYTES_MAX: Final = 64 * 2**20
_DOCUMENT_BYTES_MAX: Final = 2**20
_INDEX_DEPTH_MAX: Final = 64
_TIME_S_MAX: Final = 180
_STABLE_VERSION: Final = re.compile(r"v?(\d{1,18}(?:\.\d{1,18}){0,2})(?:\+.*)?")
_OCI_REFERENCE: Final = re.compile(r"oci://([^/@]+)/([^:@]+)(?::([^@]+))?(?:@(sha256:\w+))?")
_CHART_LAYER: Final = "application/vnd.cncf.helm.chart.content.v1.tar+gzip"
_MANIFEST: Final = "application/vnd.oci.image.manifest.v1+json"


async def fetch_archive(options: ChartOptions, inputs: ChartInputs) -> bytes:
    """Return the archive of a chart. Raises `ChartFailure`."""
    spec, downloader = inputs.spec, Downloader(options, inputs)
    if "chartContent" in spec:
        try:
            return base64.b64decode("".join(spec["chartContent"].split()), validate=True)
        except ValueError:
            raise ChartFailure("DownloadFailed", "spec.chartContent is not base64") from None
    try:
        async with asyncio.timeout(_TIME_S_MAX):
            if spec["chart"].startswith("oci://"):
                chart, version = spec["chart"], spec.get("version", "")
                return await _pull_from_registry(downloader, inputs, chart, version, inputs.login)
            if spec["chart"].startswith(("http://", "https://")):
                headers = _basic_authorization(inputs.login)
                return await downloader.read(spec["chart"], _ARCHIVE_BYTES_MAX, headers)
            return await _download_from_repository(downloader, inputs)
    except TimeoutError:
        raise ChartFailure("DownloadFailed", f"the download takes over {_TIME_S_MAX} s") from None
    except ValueError, LookupError, TypeError, AttributeError, RecursionError, yaml.YAMLError:
        message = "the URL, the credentials or the response of the repository are malformed"
        raise ChartFailure("DownloadFailed", message) from None


def _basic_authorization(login: bytes) -> dict[str, str]:
    return {"Authorization": f"Basic {base64.b64encode(login).decode()}"} if login else {}


async def _download_from_repository(downloader: Downloader, inputs: ChartInputs) -> bytes:
    spec, headers = inputs.spec, _basic_authorization(inputs.login)
    parts = urlsplit(spec["repo"])
    index_url = parts._replace(path=parts.path.rstrip("/") + "/index.yaml").geturl()
    index = await downloader.read(index_url, _INDEX_BYTES_MAX, headers)
    entries = await asyncio.to_thread(read_index_entries, index, spec["chart"])
    version = choose_version(entries, spec.get("version", ""))
    if version is None:
        missing = f"version {spec['version']}" if spec.get("version") else "stable version"
        what = f"{missing} of {spec['chart']}" if entries else f"chart {spec['chart']}"
        raise ChartFailure("DownloadFailed", f"the repository has no {what}")
    url = urljoin(index_url, entries[version]["urls"])
    is_trusted = is_same_origin(index_url, url.replace("oci://", "https://", 1))
    login = inputs.login if is_trusted or spec.get("authPassCredentials") else b""
    if url.startswith("oci://"):
        return await _pull_from_registry(downloader, inputs, url, version, login)
    return await downloader.read(url, _ARCHIVE_BYTES_MAX, _basic_authorization(login))


def read_index_entries(index: bytes, chart: str) -> dict[str, dict[str, str]]:
    """Return the `version` and the first of the `urls` of a chart's entries, by version.

    An index can have tens of megabytes, so only the parser's events are read, and no tree is built.
    """
    entries: list[dict[str, str]] = []
    path: list[str | None] = []  # For each open mapping its current key, and "-" for a sequence.
    is_mapping: list[bool] = []
    for event in yaml.parse(index, Loader=yaml.CSafeLoader):
        if isinstance(event, yaml.CollectionStartEvent):
            if path == ["entries", chart, "-"]:
                entries.append({})
            if len(path) > _INDEX_DEPTH_MAX:
                raise ValueError("the index is nested too deeply")
            is_mapping.append(isinstance(event, yaml.MappingStartEvent))
            path.append(None if is_mapping[-1] else "-")
            continue
        if isinstance(event, yaml.CollectionEndEvent):
            del path[-1], is_mapping[-1]
        elif isinstance(event, yaml.ScalarEvent) and path:
            if path[-1] is None:
                path[-1] = event.value
                continue
            if path[:2] == ["entries", chart] and path[3:] in (["version"], ["urls", "-"]):
                entries[-1].setdefault(str(path[3]), event.value)
        if path and is_mapping[-1]:
            path[-1] = None
    return {entry["version"]: entry for entry in entries if {"version", "urls"} <= entry.keys()}


def choose_version(available: Iterable[str], requested: str) -> str | None:
    """Return the requested version, with or without its `v`, or else the highest stable one."""
    if requested:
        bare = requested.removeprefix("v")
        return next((version for version in available if version.removeprefix("v") == bare), None)
    stable = {
        tuple(map(int, match[1].split("."))): version
        for version in available
        if (match := _STABLE_VERSION.fullmatch(version))
    }
    return stable[max(stable)] if stable else None


async def _pull_from_registry(
    downloader: Downloader, inputs: ChartInputs, chart: str, version: str, login: bytes
) -> bytes:
    match = _OCI_REFERENCE.fullmatch(chart)
    # A tag cannot have a plus sign.
    reference = match and (match[4] or match[3] or version).replace("+", "_")
    if not match or not reference:
        raise ChartFailure("DownloadFailed", "oci://REGISTRY/PATH needs spec.version, or a digest")
    host = registry_host(match[1])
    base = f"{'http' if inputs.spec.get('plainHTTP') else 'https'}://{host}/v2/{quote(match[2])}"
    url, headers = f"{base}/manifests/{quote(reference, safe=':')}", {"Accept": _MANIFEST}
    response = await downloader.get(url, _DOCUMENT_BYTES_MAX, headers)
    if response.status == HTTPStatus.UNAUTHORIZED:
        login = _registry_login(inputs, host) or login
        headers |= await _authorize(downloader, response.headers["www-authenticate"], login)
    manifest = await downloader.read(url, _DOCUMENT_BYTES_MAX, headers)
    if match[4]:
        _verify(url, manifest, match[4])
    for layer in json.loads(manifest)["layers"]:
        if layer["mediaType"] == _CHART_LAYER:
            url = f"{base}/blobs/{quote(layer['digest'], safe=':')}"
            archive = await downloader.read(url, _ARCHIVE_BYTES_MAX, headers | {"Accept": "*/*"})
            _verify(url, archive, layer["digest"])
            return archive
    raise download_failure(url, "it is not a Helm chart")


def registry_host(name: str) -> str:
    """Return the host that serves a registry. Docker Hub's usual names serve none."""
    return "registry-1.docker.io" if name in ("docker.io", "index.docker.io") else name


def _verify(url: str, content: bytes, digest: str) -> None:
    if digest != f"sha256:{hashlib.sha256(content).hexdigest()}":
        raise download_failure(url, "the content does not match its digest")


def _registry_login(inputs: ChartInputs, host: str) -> bytes:
    for server, entry in json.loads(inputs.docker_config or "{}").get("auths", {}).items():
        name = server.rpartition("://")[2].partition("/")[0]
        if registry_host(name) == host:
            if entry.get("auth"):
                return base64.b64decode(entry["auth"])
            return f"{entry['username']}:{entry['password']}".encode()
    return b""


async def _authorize(downloader: Downloader, challenge: str, login: bytes) -> dict[str, str]:
    """Return the header that a registry's `WWW-Authenticate` asks for."""
    basic = _basic_authorization(login)
    if not challenge.lower().startswith("bearer "):
        return basic
    parameters = dict(re.findall(r'(\w+)="([^"]*)"', challenge))
    url = parameters.pop("realm")
    query = urlencode(
        {name: parameters[name] for name in ("service", "scope") if name in parameters}
    )
    separator = "&" if "?" in url else "?"
    issued = json.loads(await downloader.read(url + separator + query, _DOCUMENT_BYTES_MAX, basic))
    return {"Authorization": f"Bearer {issued.get('token') or issued['access_token']}"}
