"""The DRA drivers of this node: their connections, and the health of their devices.

During a rolling update a driver has two endpoints, and the newest that is reachable gets the calls.
A killed driver leaves its registration socket behind, so only a connection shows that it runs.
When a driver has had none for 30 seconds, its ResourceSlices are deleted, because the scheduler
would keep allocating devices that nothing can prepare.
"""

from __future__ import annotations

import asyncio
from contextlib import aclosing
from typing import TYPE_CHECKING, Final, NamedTuple
from urllib.parse import urlencode

import structlog

from decube.cri.rpc import SocketClient
from decube.kit.errors import DecubeError, Invalid, Unavailable, Unimplemented
from decube.kube.validation.formats import subdomain
from decube.pb.devices import dra_health_pb2 as pb

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable
    from pathlib import Path

    from decube.agent.devices.checkpoint import DeviceCheckpoints
    from decube.client.kubernetes.client import KubernetesClient
    from decube.kit.clock import Clock

SLICES_KEPT_S: Final = 30.0
"""As with the kubelet. It is enough to replace the pod of a driver."""
_SERVICES: Final = ("v1.DRAPlugin", "v1beta1.DRAPlugin")
_HEALTH_SERVICES: Final = ("v1.DRAResourceHealth", "v1alpha1.DRAResourceHealth")
_PACKAGE: Final = "k8s.io.kubelet.pkg.apis.dra"
_SLICES_PATH: Final = "/apis/resource.k8s.io/v1/resourceslices"
_PROBE_INTERVAL_S: Final = 1.0
_HEALTH_RETRY_S: Final = 5.0
_HEALTH_TIMEOUT_S: Final = 30
_HEALTH_NAMES: Final = {pb.HEALTHY: "Healthy", pb.UNHEALTHY: "Unhealthy"}
_MESSAGE_BYTES_MAX: Final = 1024
_log = structlog.get_logger("decube.agent")


class DeviceHealth(NamedTuple):
    """What a driver says about a device, and until when that is valid."""

    health: str = "Unknown"
    message: str = ""
    expires_at_s: float = 0.0


class _Endpoint:
    """One registration of a driver."""

    def __init__(self, socket: Path, service: str) -> None:
        self.client = SocketClient(socket, f"{_PACKAGE}.{service}")
        self.is_reachable = True


class DraDriverRegistry:
    """The DRA drivers that are registered, by name."""

    def __init__(
        self, checkpoints: DeviceCheckpoints, clock: Clock, on_change: Callable[[], None]
    ) -> None:
        self._checkpoints = checkpoints
        self._clock = clock
        self._on_change = on_change
        self._endpoints: dict[str, list[_Endpoint]] = {}
        self._started_s = clock.monotonic_s()
        self._last_seen_s: dict[str, float] = {}
        self.health: dict[tuple[str, str, str], DeviceHealth] = {}
        """By driver, pool and device."""

    def get(self, driver: str) -> SocketClient:
        """Return the client of a driver. Raises `Unavailable`."""
        endpoints = self._endpoints.get(driver)
        if not endpoints:
            raise Unavailable(f"the DRA driver {driver} is not registered on this node")
        reachable = [endpoint for endpoint in endpoints if endpoint.is_reachable]
        return (reachable or endpoints)[-1].client

    def is_gone(self, driver: str) -> bool:
        """Return whether a driver has been unreachable for longer than a restart takes."""
        if any(endpoint.is_reachable for endpoint in self._endpoints.get(driver, ())):
            return False
        last_seen_s = self._last_seen_s.get(driver, self._started_s)
        return self._clock.monotonic_s() - last_seen_s >= SLICES_KEPT_S

    async def register(
        self, driver: str, socket: Path, versions: Collection[str]
    ) -> Callable[[], None]:
        """Add an endpoint of a driver, and return what removes it. Raises `Invalid`."""
        if problem := subdomain(driver.lower()):
            raise Invalid(f"the name of the DRA driver {driver!r} is invalid: {problem}")
        service = next((name for name in _SERVICES if name in versions), None)
        if service is None:
            raise Invalid(f"the DRA driver {driver} supports none of {', '.join(_SERVICES)}")
        endpoint = _Endpoint(socket, service)
        loops = [self._probe(driver, endpoint)]
        if health_service := next((name for name in _HEALTH_SERVICES if name in versions), ""):
            loops.append(self._watch_health(driver, socket, health_service))
        tasks = [asyncio.create_task(loop, name="agent-dra-driver") for loop in loops]
        self._endpoints.setdefault(driver, []).append(endpoint)
        self._mark_as_seen(driver)
        _log.info("a DRA driver is registered", driver=driver)

        def unregister() -> None:
            self._endpoints[driver].remove(endpoint)
            if not self._endpoints[driver]:
                del self._endpoints[driver]
            for task in tasks:
                task.cancel()
            endpoint.client.close()
            _log.info("a DRA driver is unregistered", driver=driver)

        return unregister

    def expire_health(self) -> None:
        """Forget the reports that drivers have not renewed."""
        now_s = self._clock.monotonic_s()
        self.health = {key: item for key, item in self.health.items() if item.expires_at_s > now_s}

    async def delete_slices_of_gone_drivers(self, api: KubernetesClient, node: str) -> None:
        """Delete this node's ResourceSlices of drivers that have gone. Raises `DecubeError`."""
        known = self._checkpoints.known.drivers
        for driver in sorted(known):
            if not self.is_gone(driver):
                continue
            query = urlencode({"fieldSelector": f"spec.nodeName={node},spec.driver={driver}"})
            await api.call("DELETE", f"{_SLICES_PATH}?{query}")
            _log.info("the ResourceSlices of a DRA driver are deleted", driver=driver)
            if self.is_gone(driver):  # Otherwise it publishes them again.
                known.discard(driver)

    def _mark_as_seen(self, driver: str) -> None:
        self._last_seen_s[driver] = self._clock.monotonic_s()
        if driver not in self._checkpoints.known.drivers:
            self._checkpoints.known.drivers.add(driver)
            self._checkpoints.write_known_plugins()

    async def _probe(self, driver: str, endpoint: _Endpoint) -> None:
        while True:
            endpoint.is_reachable = await endpoint.client.is_reachable()
            if endpoint.is_reachable:
                self._mark_as_seen(driver)
            await self._clock.sleep(_PROBE_INTERVAL_S)

    async def _watch_health(self, driver: str, socket: Path, service: str) -> None:
        client, request = SocketClient(socket, service), pb.NodeWatchResourcesRequest()
        try:
            while True:
                try:
                    stream = client.stream(request, pb.NodeWatchResourcesResponse)
                    async with aclosing(stream) as responses:
                        async for response in responses:
                            self._update_health(driver, response.devices)
                except Unimplemented:
                    return
                except DecubeError as error:
                    _log.debug("cannot watch devices", driver=driver, error=error.message)
                await self._clock.sleep(_HEALTH_RETRY_S)
        finally:
            client.close()

    def _update_health(self, driver: str, reports: Iterable[pb.DeviceHealth]) -> None:
        now_s = self._clock.monotonic_s()
        for report in reports:
            timeout_s = max(report.health_check_timeout_seconds, 0) or _HEALTH_TIMEOUT_S
            self.health[driver, report.device.pool_name, report.device.device_name] = DeviceHealth(
                _HEALTH_NAMES.get(report.health, "Unknown"),
                report.message.encode()[:_MESSAGE_BYTES_MAX].decode(errors="ignore"),
                now_s + timeout_s,
            )
        self._on_change()
