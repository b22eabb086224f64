"""Has DRA drivers prepare the ResourceClaims of pods, and unprepare them after their last pod.

A claim is in a pod's checkpoint before a driver hears of it, so that every `NodePrepareResources`
is followed by a `NodeUnprepareResources`. That a claim is prepared is only kept in memory: a reboot
undoes a driver's work, so the first sandbox after a start of the agent repeats the call.

The API server frees the devices of a pod that is deleted by force while it still runs. So a claim
also waits here until no other claim has its devices, and until its own earlier ones are unprepared.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final
from weakref import WeakValueDictionary

import msgspec

from decube.agent.devices.checkpoint import ClaimRecord, PreparedDevice
from decube.kit.errors import DecubeError, Denied, Internal, NotFound, Unavailable
from decube.kube.devices.claims import (
    allocated_devices_of,
    resource_claim_names_of_pod,
    why_pod_cannot_use_claim,
)
from decube.kube.kinds import RESOURCE_CLAIMS
from decube.kube.metadata import key_of, namespace_of, uid_of
from decube.pb.devices import dra_pb2 as pb

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.agent.devices.checkpoint import DeviceCheckpoints, PodDevices
    from decube.agent.devices.drivers import DraDriverRegistry
    from decube.client.kubernetes.client import KubernetesClient
    from decube.kube.api import Container, Pod
    from decube.kube.metadata import Object

_CALL_S_MAX: Final = 45.0
"""As the kubelet's, on which drivers rely."""
_RESULT_FIELDS: Final = ("request", "driver", "pool", "device", "shareID")


class ClaimPreparer:
    """Prepares and unprepares claims. All methods are idempotent."""

    def __init__(
        self, api: KubernetesClient, drivers: DraDriverRegistry, checkpoints: DeviceCheckpoints
    ) -> None:
        self._api = api
        self._drivers = drivers
        self._checkpoints = checkpoints
        self._prepared: dict[str, ClaimRecord] = {}
        """By the uid of the claim."""
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    async def prepare(self, pod: Pod) -> None:
        """Prepare all claims of a pod, also those that no container uses. Raises `DecubeError`."""
        names = [_claim_name(pod, item["name"]) for item in pod["spec"].get("resourceClaims", ())]
        extended = pod.get("status", {}).get("extendedResourceClaimStatus", {})
        for name in filter(None, (*names, extended.get("resourceClaimName"))):
            claim = await self._read_claim(namespace_of(pod), name)
            if reason := why_pod_cannot_use_claim(claim, uid_of(pod)):
                raise Unavailable(reason)
            record = _new_record(claim)
            async with self._lock(record):
                await self._prepare_claim(pod, record)

    async def recover(self, pod: Pod) -> None:
        """Read a pod's claims from the API if its checkpoint is unreadable. Raises `DecubeError`.

        This must be early: the server deletes a generated claim once its pod has ended.
        """
        checkpoints, uid = self._checkpoints, uid_of(pod)
        if uid not in checkpoints.unreadable:
            return
        recorded = {claim.name for claim in checkpoints.get(uid).claims}
        for name in sorted(set(resource_claim_names_of_pod(pod)) - recorded):
            try:
                claim = dict(await self._api.get(RESOURCE_CLAIMS, namespace_of(pod), name))
            except NotFound, Denied:  # A node may read only the claims of pods that exist.
                continue
            record = _new_record(claim)
            if not record.drivers:  # It is released. A driver ignores what it has not prepared.
                drivers = tuple(sorted(checkpoints.known.drivers))
                record = msgspec.structs.replace(record, drivers=drivers)
            if uid in checkpoints.unreadable:
                checkpoints.pods[uid] = self._with_claim(pod, record)

    async def unprepare(self, uid: str) -> None:
        """Take a pod's claims from it, and unprepare the unused ones. Raises `DecubeError`."""
        for claim in self._checkpoints.get(uid).claims:
            async with self._lock(claim):
                await self._unprepare_claim(uid, claim)

    def devices_of(
        self, pod: Pod, claim_name: str, request: str
    ) -> tuple[PreparedDevice, ...] | None:
        """Return the devices of a pod's claim, or of a request in it; None if it is unprepared."""
        for claim in self._checkpoints.get(uid_of(pod)).claims:
            if claim.name == claim_name and claim.devices is not None:
                return tuple(
                    device
                    for device in claim.devices
                    if not request or not device.requests or request in device.requests
                )
        return None

    def _lock(self, claim: ClaimRecord) -> asyncio.Lock:
        return self._locks.setdefault(claim.uid, asyncio.Lock())

    def _claims_of_others(self, uid: str) -> Iterator[tuple[str, ClaimRecord]]:
        for other, record in self._checkpoints.pods.items():
            if other != uid:
                yield from ((record.name, claim) for claim in record.claims)

    async def _read_claim(self, namespace: str, name: str) -> Object:
        try:
            return dict(await self._api.get(RESOURCE_CLAIMS, namespace, name))
        except DecubeError as error:
            raise Unavailable(f"cannot read the ResourceClaim {name}: {error.message}") from error

    async def _prepare_claim(self, pod: Pod, claim: ClaimRecord) -> None:
        self._checkpoints.require_readable(uid_of(pod))
        for old in self._checkpoints.get(uid_of(pod)).claims:
            if old.uid == claim.uid and old.results != claim.results:  # As after a restore.
                await self._unprepare_claim(uid_of(pod), old)
        self._require_no_conflict(uid_of(pod), claim)
        if claim.uid not in self._prepared:
            for driver in claim.drivers:
                self._drivers.get(driver)  # What no driver has seen must not block the pod's end.
            self._record(pod, claim)
            devices: list[PreparedDevice] = []
            for driver in claim.drivers:
                devices += await self._call_prepare(driver, claim)
            self._prepared[claim.uid] = msgspec.structs.replace(claim, devices=tuple(devices))
        self._record(pod, self._prepared[claim.uid])

    async def _unprepare_claim(self, uid: str, claim: ClaimRecord) -> None:
        if not any(other.uid == claim.uid for _, other in self._claims_of_others(uid)):
            self._prepared.pop(claim.uid, None)
            for driver in claim.drivers:
                await self._call_unprepare(driver, claim)
        old = self._checkpoints.get(uid)
        rest = tuple(other for other in old.claims if other.uid != claim.uid)
        # Only in memory, because the disk may be full. The next agent repeats the call.
        self._checkpoints.pods[uid] = msgspec.structs.replace(old, claims=rest)

    def _require_no_conflict(self, uid: str, claim: ClaimRecord) -> None:
        for holder, other in self._claims_of_others(uid):
            if other.uid == claim.uid:
                if other.results != claim.results:
                    raise Unavailable(
                        f"the pod {holder} still has the earlier devices of the ResourceClaim "
                        f"{claim.name}"
                    )
                continue
            if (other.namespace, other.name) == (claim.namespace, claim.name):
                raise Unavailable(  # Kubernetes' specs expect the kubelet's words.
                    f"old ResourceClaim with same name {claim.name} and different UID {other.uid} "
                    f"still exists, until the pod {holder} has stopped"
                )
            if common := claim.exclusive_devices & other.exclusive_devices:
                raise Unavailable(f"the pod {holder} still has the device {min(common)}")

    def _record(self, pod: Pod, claim: ClaimRecord) -> None:
        self._checkpoints.write(uid_of(pod), self._with_claim(pod, claim))

    def _with_claim(self, pod: Pod, claim: ClaimRecord) -> PodDevices:
        old = self._checkpoints.get(uid_of(pod))
        claims = tuple(({other.uid: other for other in old.claims} | {claim.uid: claim}).values())
        return msgspec.structs.replace(old, name="/".join(key_of(pod)), claims=claims)

    async def _call_prepare(self, driver: str, claim: ClaimRecord) -> list[PreparedDevice]:
        request, client = pb.NodePrepareResourcesRequest(), self._drivers.get(driver)
        request.claims.add(namespace=claim.namespace, name=claim.name, uid=claim.uid)
        try:
            response = await client.call(request, pb.NodePrepareResourcesResponse, _CALL_S_MAX)
        except DecubeError as error:
            raise _driver_error(driver, "prepare", claim, error.message) from error
        result = response.claims.get(claim.uid)
        if result is None or result.error:
            raise _driver_error(driver, "prepare", claim, result.error if result else "")
        return [
            PreparedDevice(
                driver=driver,
                pool=device.pool_name,
                name=device.device_name,
                # Containers name a request, never the alternative that was chosen for it.
                requests=tuple(name.partition("/")[0] for name in device.request_names),
                cdi_names=tuple(device.cdi_device_ids),
                share_id=device.share_id or None,
            )
            for device in result.devices
        ]

    async def _call_unprepare(self, driver: str, claim: ClaimRecord) -> None:
        request, client = pb.NodeUnprepareResourcesRequest(), self._drivers.get(driver)
        request.claims.add(namespace=claim.namespace, name=claim.name, uid=claim.uid)
        try:
            response = await client.call(request, pb.NodeUnprepareResourcesResponse, _CALL_S_MAX)
        except DecubeError as error:
            raise _driver_error(driver, "unprepare", claim, error.message) from error
        result = response.claims.get(claim.uid)
        if result is None or result.error:
            raise _driver_error(driver, "unprepare", claim, result.error if result else "")


def claim_requests_of(pod: Pod, container: Container) -> Iterator[tuple[str, str, str]]:
    """Yield what a container uses of claims. Raises `Unavailable`.

    Each is its name in the pod's spec ("" for extended resources), the name of the ResourceClaim,
    and the request ("" for all).
    """
    for reference in container.get("resources", {}).get("claims", ()):
        if name := _claim_name(pod, reference["name"]):
            yield reference["name"], name, reference.get("request", "")
    extended = pod.get("status", {}).get("extendedResourceClaimStatus", {})
    for mapping in extended.get("requestMappings", ()):
        if mapping["containerName"] == container["name"]:
            yield "", extended["resourceClaimName"], mapping["requestName"]


def _claim_name(pod: Pod, name: str) -> str:
    """Return the ResourceClaim behind a name in a pod's spec, "" if none is needed."""
    for claim in pod["spec"].get("resourceClaims", ()):
        if claim["name"] == name and claim.get("resourceClaimName"):
            return claim["resourceClaimName"]
    for generated in pod.get("status", {}).get("resourceClaimStatuses", ()):
        if generated["name"] == name:
            return generated.get("resourceClaimName", "")
    raise Unavailable(f"the ResourceClaim for {name} has not been created from its template yet")


def _new_record(claim: Object) -> ClaimRecord:
    metadata, results = claim["metadata"], allocated_devices_of(claim)
    return ClaimRecord(
        namespace=metadata["namespace"],
        name=metadata["name"],
        uid=metadata["uid"],
        drivers=tuple(sorted({result["driver"] for result in results})),
        exclusive_devices=frozenset(
            f"{result['driver']}/{result['pool']}/{result['device']}"
            for result in results
            if not result.get("adminAccess") and not result.get("shareID")
        ),
        results=frozenset(
            " ".join(result.get(field, "") for field in _RESULT_FIELDS) for result in results
        ),
    )


def _driver_error(driver: str, verb: str, claim: ClaimRecord, reason: str) -> Internal:
    reason = reason or "its response lacks the claim"
    return Internal(f"the driver {driver} cannot {verb} the ResourceClaim {claim.name}: {reason}")
