"""Reads and repairs Helm's records of a release, through the API as the chart's ServiceAccount.

Helm keeps each revision in a Secret or ConfigMap. One that is `pending-*` locks the release, for
ever if its Helm was killed. Helm cannot unlock it, so it is marked as failed, as Flux does.
"""

from __future__ import annotations

import asyncio
import json
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import TYPE_CHECKING, Final
from urllib.parse import urlencode

from decube.kit.crypto.trust import client_context
from decube.kit.http.outgoing import Dialer, send_request
from decube.kube.charts.records import MALFORMED, decode_record, encode_record
from decube.orchestrator.charts.failure import ChartFailure

if TYPE_CHECKING:
    from pathlib import Path

    from decube.kube.metadata import Object

_RESPONSE_BYTES_MAX: Final = 8 * 2**20
_TIMEOUT_S: Final = 30.0
_ONLY_METADATA: Final = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1"


@dataclass(frozen=True)
class Revision:
    """The metadata of one Secret or ConfigMap of Helm."""

    secret: str
    number: int
    created: str
    labels: dict[str, str]

    @property
    def is_pending(self) -> bool:
        """Whether a Helm works on it, or did so when it was killed."""
        return self.labels.get("status", "").startswith("pending-")


@dataclass(frozen=True, kw_only=True)
class Release:
    """A release, and the way to its cluster. All methods raise `ChartFailure`."""

    namespace: str
    name: str
    server: str
    ca_pem: str
    token: str = field(repr=False)
    directory: Path
    """Where its Helm gets a temporary home."""
    driver: str = "secret"

    @property
    def _kind(self) -> str:
        return "Secret" if self.driver == "secret" else "ConfigMap"

    async def last_revision(self) -> Revision | None:
        """Return the newest revision, None if the release does not exist."""
        query = urlencode({"labelSelector": f"owner=helm,name={self.name}"})
        listed = await self._call("GET", f"?{query}", {"Accept": _ONLY_METADATA})
        revisions = [
            Revision(found["name"], int(version), found["creationTimestamp"], found["labels"])
            for found in (item["metadata"] for item in listed["items"] or ())
            if (version := found["labels"].get("version", "")).isdecimal()
        ]
        return max(revisions, key=lambda revision: revision.number, default=None)

    async def chart_of(self, revision: Revision) -> str:
        """Return the name and version of a revision's chart, as `helm list` shows them."""
        match await self._read(revision):
            case _, {"chart": {"metadata": {"name": str(name), "version": str(version)}}}:
                return f"{name}-{version}"[:256]
        return "the chart"

    async def values_of(self, revision: Revision) -> bytes:
        """Return the values that a revision was given, as JSON."""
        _, record = await self._read(revision)
        return json.dumps(record.get("config") or {}, ensure_ascii=False).encode(errors="replace")

    async def mark_as_failed(self, revision: Revision) -> None:
        """End a pending revision, unless its Helm does so first."""
        secret, record = await self._read(revision)
        if secret["metadata"]["labels"] != revision.labels:
            return
        record["info"] |= {"status": "failed", "description": "Helm was interrupted"}
        secret["metadata"]["labels"]["status"] = "failed"
        secret["data"]["release"] = await asyncio.to_thread(encode_record, record, self.driver)
        headers = {"Content-Type": "application/json"}
        await self._call("PUT", f"/{revision.secret}", headers, json.dumps(secret).encode())

    async def _read(self, revision: Revision) -> tuple[Object, Object]:
        secret = await self._call("GET", f"/{revision.secret}", {})
        try:
            data = secret["data"]["release"]
            return secret, await asyncio.to_thread(decode_record, data, self.driver)
        except MALFORMED:
            message = (
                f"the {self._kind} {self.namespace}/{revision.secret} is not a release of Helm"
            )
            raise ChartFailure("ReleaseUnreadable", message) from None

    async def _call(
        self, method: str, suffix: str, headers: dict[str, str], body: bytes | None = None
    ) -> Object:
        try:
            response = await send_request(
                method,
                f"{self.server}/api/v1/namespaces/{self.namespace}/{self.driver}s{suffix}",
                timeout_s=_TIMEOUT_S,
                bytes_max=_RESPONSE_BYTES_MAX,
                headers=headers | {"Authorization": f"Bearer {self.token}"},
                body=body,
                tls=client_context(self.ca_pem),
                dialer=Dialer({}),
            )
            result: Object = json.loads(response.body)
        except (OSError, ValueError) as error:
            raise ChartFailure("ReleaseUnreadable", f"cannot read the release: {error}") from error
        if response.status != HTTPStatus.OK:
            message = f"Helm keeps its release in {self._kind}s: {result.get('message')}"
            raise ChartFailure("ReleaseUnreadable", message)
        return result
