"""Gets and refreshes the key and certificate of a `podCertificate` source in a projected volume.

Like the kubelet's `podcertificate.IssuingManager`, it generates a key, creates a
PodCertificateRequest, and waits for the signer. A denial or a failure is final.

The key is only in the agent's memory and in the pod's tmpfs. So a restarted agent asks for a new
certificate, and the pod keeps its files until that is issued.
"""

from __future__ import annotations

import asyncio
import zlib
from contextlib import aclosing
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Final

from decube.agent.references import PodConfigError
from decube.agent.volumes.projected import normalize_pem_certificates, read_volume_file
from decube.client.kubernetes.informer import Informer
from decube.kit.backoff import Backoff, BackoffPolicy
from decube.kit.errors import DecubeError, Unavailable
from decube.kit.tasks import cancel_and_wait
from decube.kube.kinds import NODES, POD_CERTIFICATE_REQUESTS, SERVICE_ACCOUNTS
from decube.kube.metadata import key_of, name_of, namespace_of, uid_of

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

    from decube.agent.events import NodeEventRecorder
    from decube.client.kubernetes.client import KubernetesClient
    from decube.kit.clock import Clock
    from decube.kube.api import (
        Pod,
        PodCertificateProjection,
        PodCertificateRequest,
        PodCertificateRequestSpec,
        PodCertificateRequestStatus,
    )

_RETRY_BACKOFF: Final = BackoffPolicy(initial_s=1.0, max_s=60.0)
_CLOCK_CHECK_INTERVAL_S: Final = 60.0
"""Certificates expire by the wall clock, which can jump."""
_REFRESH_SPREAD_S: Final = 300
"""Pods that started together do not all ask their signer at the same moment."""
_REFRESH_INTERVAL_MIN: Final = timedelta(minutes=1)
"""For a node whose clock is hours ahead, each new certificate is due at once."""
_OVERDUE_AFTER: Final = timedelta(minutes=10)


class PodCertificateManager:
    """Requests and renews the key and certificate of one `podCertificate` volume source."""

    def __init__(
        self,
        pod: Pod,
        source: PodCertificateProjection,
        api: KubernetesClient,
        events: NodeEventRecorder,
        clock: Clock,
    ) -> None:
        self.has_outcome = asyncio.Event()
        """Set once the first request has been decided, or could not be made."""
        self._pod = pod
        self._source = source
        self._api = api
        self._events = events
        self._clock = clock
        self._files: dict[str, bytes] = {}
        self._problem = f"the signer {source.get('signerName')} has not issued it yet"

    def credential_files(self, volume: Path) -> dict[str, bytes]:
        """Return the pod's key and certificate files by path. Raises `PodConfigError`."""
        if self._files:
            return self._files
        try:
            return {
                path: read_volume_file(volume, path)
                for path in self._key_and_certificate_files(b"", b"")
            }
        except OSError:
            raise PodConfigError(f"the pod has no certificate: {self._problem}") from None

    async def run(self, on_issued: Callable[[], None]) -> None:
        """Request a certificate, and renew it at `beginRefreshAt`, until cancelled or denied."""
        key, status = await self._request_certificate_with_retry()
        while (decision := status["conditions"][0])["type"] == "Issued":
            self._files = self._key_and_certificate_files(
                key, b"".join(normalize_pem_certificates(status["certificateChain"]))
            )
            self.has_outcome.set()
            on_issued()
            spread = timedelta(seconds=zlib.crc32(key) % _REFRESH_SPREAD_S)
            due = datetime.fromisoformat(status["beginRefreshAt"]) + spread
            await self._sleep_until(max(due, self._clock.now() + _REFRESH_INTERVAL_MIN))
            warnings = asyncio.create_task(
                self._warn_when_overdue_or_expired(status), name="pod-certificate-expiry"
            )
            try:
                key, status = await self._request_certificate_with_retry()
            finally:
                await cancel_and_wait(warnings)
        outcome = "was denied" if decision["type"] == "Denied" else "failed"
        details = f'reason="{decision.get("reason", "")}", message="{decision.get("message", "")}"'
        self._report_certificate_problem(
            decision["type"], f"PodCertificateRequest {outcome}, {details}"
        )

    def _key_and_certificate_files(self, key: bytes, chain: bytes) -> dict[str, bytes]:
        source = self._source
        contents = (
            (source.get("credentialBundlePath"), key + chain),
            (source.get("keyPath"), key),
            (source.get("certificateChainPath"), chain),
        )
        return {path: content for path, content in contents if path}

    async def _request_certificate_with_retry(self) -> tuple[bytes, PodCertificateRequestStatus]:
        """Retry a PodCertificateRequest until it is decided. Return the new key and the status."""
        backoff, key, proof = Backoff(_RETRY_BACKOFF, clock=self._clock), b"", ""
        while True:
            try:
                if not key:
                    key, proof = await asyncio.to_thread(
                        _generate_key_and_stub_csr, self._source.get("keyType", "")
                    )
                return key, await self._wait_for_signer_decision(
                    await self._create_certificate_request(proof)
                )
            except DecubeError as error:
                self._report_certificate_problem("FailedCertificateRequest", error.message)
            await backoff.pause()

    async def _create_certificate_request(self, proof: str) -> PodCertificateRequest:
        pod, source, namespace = self._pod, self._source, namespace_of(self._pod)
        account, node = pod["spec"].get("serviceAccountName", "default"), pod["spec"]["nodeName"]
        spec: PodCertificateRequestSpec = {
            "signerName": source.get("signerName", ""),
            "podName": name_of(pod),
            "podUID": uid_of(pod),
            "serviceAccountName": account,
            "serviceAccountUID": uid_of(await self._api.get(SERVICE_ACCOUNTS, namespace, account)),
            "nodeName": node,
            "nodeUID": uid_of(await self._api.get(NODES, "", node)),
            "stubPKCS10Request": proof,
            "unverifiedUserAnnotations": source.get("userAnnotations", {}),
        }
        if "maxExpirationSeconds" in source:
            spec["maxExpirationSeconds"] = source["maxExpirationSeconds"]
        owner = {"apiVersion": "v1", "kind": "Pod", "name": name_of(pod), "uid": uid_of(pod)}
        metadata = {"generateName": "req-", "ownerReferences": [owner]}
        return await self._api.create(
            POD_CERTIFICATE_REQUESTS, namespace, {"metadata": metadata, "spec": spec}
        )

    async def _wait_for_signer_decision(
        self, request: PodCertificateRequest
    ) -> PodCertificateRequestStatus:
        """Wait until a PodCertificateRequest is decided. Raises `Unavailable` if deleted."""
        namespace, name = key_of(request)
        query = {
            "fieldSelector": f"spec.nodeName={request['spec']['nodeName']},metadata.name={name}"
        }
        informer = Informer(self._api, POD_CERTIFICATE_REQUESTS, query, namespace=namespace)
        async with aclosing(informer.changes()) as batches:
            async for _ in batches:
                if (current := informer.objects.get((namespace, name))) is None:
                    break
                if current.get("status", {}).get("conditions"):
                    return current["status"]
        signer = request["spec"]["signerName"]
        raise Unavailable(f"the signer {signer} has not responded: check that it runs")

    async def _warn_when_overdue_or_expired(self, status: PodCertificateRequestStatus) -> None:
        overdue = datetime.fromisoformat(status["beginRefreshAt"]) + _OVERDUE_AFTER
        for moment, reason, message in (
            (overdue, "CertificateOverdueForRefresh", "PodCertificate refresh overdue"),
            (
                datetime.fromisoformat(status["notAfter"]),
                "CertificateExpired",
                "PodCertificate expired",
            ),
        ):
            await self._sleep_until(moment)
            self._events.record_pod_event(self._pod, reason, message, is_warning=True)

    async def _sleep_until(self, moment: datetime) -> None:
        while (remaining_s := (moment - self._clock.now()).total_seconds()) > 0:
            await self._clock.sleep(min(remaining_s, _CLOCK_CHECK_INTERVAL_S))

    def _report_certificate_problem(self, reason: str, message: str) -> None:
        self.has_outcome.set()
        if message != self._problem:
            self._problem = message
            self._events.record_pod_event(self._pod, reason, message, is_warning=True)


def _generate_key_and_stub_csr(key_type: str) -> tuple[bytes, str]:
    from decube.agent.volumes import pod_certificate_keys  # noqa: PLC0415 - large, and rarely needed

    return pod_certificate_keys.generate_key_and_stub_csr(key_type)
