"""A pod's worker starts and stops containers whatever the API server does."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING
from unittest.mock import AsyncMock, MagicMock

import pytest
from tests.unit.agent.runtime.test_plan import HEALTHY, NOW_NS, instance, sandbox

from decube.agent.devices.types import ContainerDevices
from decube.agent.pods.context import PodWorkerDependencies
from decube.agent.pods.termination import PodKillRequest
from decube.agent.pods.worker import PodWorker
from decube.agent.references import PodReferencedObjectReader
from decube.agent.runtime.cri_config import NodeConfig
from decube.agent.runtime.state import IMAGE_ANNOTATION, PodRuntimeState
from decube.client.kubernetes.informer import SharedInformer
from decube.kit.clock import ManualClock, SystemClock
from decube.kit.errors import Internal, Unavailable
from decube.kit.tasks import cancel_and_wait
from decube.kube.pods import is_terminal

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable
    from pathlib import Path

    from decube.kube.api import Container, ContainerState, Pod, PodCondition, Service

PODS = "decube.agent.pods"


class Lab:
    """A worker whose pod has one running container, on a node that fails on demand."""

    def __init__(self, directory: Path) -> None:
        self.instances = [instance("a")]
        self.logs = directory / "pods"
        self.container: Container = {"name": "a", "image": "a"}
        self.pod: Pod = {
            "metadata": {"namespace": "default", "name": "a", "uid": "u"},
            "spec": {"containers": [self.container]},
        }
        node = self.node = MagicMock(clock=SystemClock(), waiting_reasons={}, now_ns=lambda: NOW_NS)
        self.node.devices = AsyncMock(add_health_to_status=MagicMock())
        self.node.devices.prepare_container.return_value = ContainerDevices()
        self.node.unnamed_volumes = AsyncMock(add_conditions=MagicMock())
        self.node.release_devices = AsyncMock()
        self.node.fences = AsyncMock(release=MagicMock())
        for name in (
            "runtime",
            "volumes",
            "images",
            "hooks",
            "references",
            "isolation",
            "apply_network_policies",
            "provide_docker_resolver",
        ):
            setattr(node, name, AsyncMock())
        node.config, node.addresses.addresses = NodeConfig(self.logs, 2**30, ()), ["127.0.0.1"]
        node.volumes.pod_directory = lambda _: directory
        node.references.list_services = lambda _: ()
        node.isolation.ensure_cgroup_and_userns.side_effect = lambda _, config, __: config
        node.pod_with_ips_in_status = lambda pod, _: pod
        node.prober.startup_and_liveness_result.return_value = HEALTHY
        node.prober.sync_probes_of_pod.return_value = (frozenset(), frozenset())
        node.pod_cidrs.detect_outdated_pod_ips.return_value = False
        node.read_pod_runtime_state = AsyncMock(
            side_effect=lambda _: PodRuntimeState([sandbox()], [*self.instances])
        )
        node.hooks.run_post_start_hook.return_value = ""
        node.runtime.create_container.side_effect = self.create
        node.runtime.stop_container.side_effect = self.exit
        node.patch_pod_status = AsyncMock()
        node.last_logs.record = AsyncMock()
        self.accept_writes()
        self.worker = PodWorker(node, self.pod, AsyncMock(), lambda _: "", AsyncMock())
        self.task: asyncio.Task[None] | None = None

    def accept_writes(self) -> None:
        self.node.patch_pod_status.side_effect = lambda pod, status, **_: pod | {"status": status}

    def event_reasons(self) -> list[str]:
        return [call.args[1] for call in self.node.events.record_pod_event.call_args_list]

    def create(self, *_: object) -> str:
        self.instances.append(instance("a", attempt=len(self.instances)))
        return self.instances[-1].id

    def exit(self, *_: object) -> None:
        self.instances[-1] = replace(self.instances[-1], state="exited")
        self.worker.wake()

    async def run_until(self, condition: Callable[[], object]) -> None:
        self.task = self.task or asyncio.create_task(self.worker.run())
        async with asyncio.timeout(10):
            while not condition():  # noqa: ASYNC110 - any condition
                await asyncio.sleep(0.001)


@pytest.fixture
async def lab(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Lab]:
    monkeypatch.setattr(f"{PODS}.status_manager._WRITE_WAIT_S_MAX", 0.01)
    monkeypatch.setattr(f"{PODS}.sync.CACHE_REFRESH_S_MAX", 0.01)
    for module in ("sync", "termination"):
        monkeypatch.setattr(f"{PODS}.{module}.PodCgroup", MagicMock())
    created = Lab(tmp_path)
    yield created
    if created.task is not None:
        await cancel_and_wait(created.task)


async def hang(*_: object, **__: object) -> None:
    await asyncio.Event().wait()


async def test_a_hanging_prefetch_yields_to_the_next_sync(lab: Lab) -> None:
    request = lab.node.references.get_runtime_class_handler
    request.side_effect = hang
    await lab.run_until(lambda: request.called)
    lab.worker.wake()
    await lab.run_until(lambda: request.call_count == 2)


@pytest.mark.parametrize("phase", ["Succeeded", "Running"])
async def test_kubectl_run_waits_a_second_for_a_short_command(lab: Lab, phase: str) -> None:
    """It attached to half of all `echo` commands after their output, and showed nothing."""
    lab.container["stdinOnce"], lab.pod["spec"]["restartPolicy"] = True, "Never"
    read, write = lab.node.read_pod_runtime_state, lab.node.patch_pod_status
    for _ in range(2):
        read.reset_mock()
        lab.worker.wake()
        await lab.run_until(lambda: read.called)
    assert not write.called
    if phase == "Running":
        lab.node.now_ns = lambda: NOW_NS + 10**9
    else:
        lab.exit()
    await lab.run_until(lambda: lab.worker.pod.get("status", {}).get("phase") == phase)


async def test_containers_restart_while_the_api_server_hangs(lab: Lab) -> None:
    """Each restart waited for the timeouts of a status write and of its Secrets."""
    lab.container["envFrom"] = [{"secretRef": {"name": "a"}}]
    get_secret = lab.node.references.get_secret
    get_secret.return_value = {"data": {"KEY": "YQ=="}}
    await lab.run_until(lambda: get_secret.called)
    lab.node.patch_pod_status.side_effect = get_secret.side_effect = hang
    for _ in range(2):
        lab.exit()
        await lab.run_until(lambda: lab.instances[-1].state == "running")
    assert lab.node.runtime.create_container.call_args.args[2].environment["KEY"] == "a"


async def test_a_failed_status_write_is_retried(lab: Lab) -> None:
    lab.node.patch_pod_status.side_effect = Unavailable("down")
    await lab.run_until(lambda: lab.node.patch_pod_status.called)
    lab.accept_writes()
    await lab.run_until(lambda: "status" in lab.worker.pod)


async def test_an_eviction_frees_the_disk_without_the_api_server(lab: Lab) -> None:
    """Nothing was freed, so the node went on to evict all its other pods."""
    lab.node.patch_pod_status.side_effect = Unavailable("down")
    lab.worker.kill(PodKillRequest("Evicted", "", is_eviction=True))
    await lab.run_until(lab.worker.has_stopped.is_set)
    lab.node.volumes.tear_down.assert_awaited()
    lab.node.runtime.remove_sandbox.assert_awaited()
    lab.instances.clear()
    lab.accept_writes()
    lab.worker.wake()
    await lab.run_until(lambda: "status" in lab.worker.pod)
    status = lab.worker.pod["status"]
    assert (status["phase"], status["reason"]) == ("Failed", "Evicted")
    assert status["containerStatuses"][0]["state"]["terminated"]["exitCode"] == 0


async def test_an_evicted_pod_has_stopped_while_the_api_server_hangs(lab: Lab) -> None:
    """The next eviction waited 30 s for the write of the final status."""
    lab.node.patch_pod_status.side_effect = hang
    lab.worker.kill(PodKillRequest("Evicted", "", is_eviction=True))
    await lab.run_until(lab.worker.has_stopped.is_set)
    lab.node.volumes.tear_down.assert_awaited()
    lab.node.runtime.remove_sandbox.assert_awaited()


async def test_a_stop_does_not_interrupt_the_start_of_a_container(lab: Lab) -> None:
    """The container ended with `StartError` and the message `context canceled`."""
    started = asyncio.get_running_loop().create_future()

    async def start_container(_: str) -> None:
        lab.worker.kill(PodKillRequest("Preempting", ""))
        await asyncio.sleep(0.01)
        started.set_result(None)

    lab.node.runtime.start_container.side_effect = start_container
    lab.instances.clear()
    await lab.run_until(lambda: lab.node.runtime.stop_container.called)
    assert started.done()


async def test_pre_stop_runs_after_a_failed_post_start(lab: Lab) -> None:
    lab.container["lifecycle"] = {"preStop": {"sleep": {"seconds": 1}}}
    lab.node.hooks.run_post_start_hook.side_effect = ["failed", ""]
    lab.instances.clear()
    await lab.run_until(lambda: lab.node.runtime.stop_container.called)
    lab.node.hooks.run_pre_stop_hook.assert_awaited_once()


@pytest.mark.parametrize("cause", ["probe", "kill"])
async def test_pre_stop_gets_the_pod_ip_before_the_status_has_it(lab: Lab, cause: str) -> None:
    """An `httpGet` hook went to the node's loopback address, or to the pod's previous IP."""
    node = lab.node
    lab.container["lifecycle"] = {"preStop": {"httpGet": {"port": 80}}}
    node.pod_with_ips_in_status = partial(PodWorkerDependencies.pod_with_ips_in_status, node)
    node.runtime.sandbox_ips.return_value = ["10.240.0.5"]
    node.patch_pod_status.side_effect = hang
    await lab.run_until(lambda: node.patch_pod_status.called)
    if cause == "probe":
        node.prober.startup_and_liveness_result.return_value = HEALTHY._replace(failure="failed")
        lab.worker.wake()
    else:
        lab.worker.kill(PodKillRequest("Evicted", ""))
    await lab.run_until(lambda: node.hooks.run_pre_stop_hook.called)
    pod = node.hooks.run_pre_stop_hook.call_args.args[0]
    assert pod.get("status", {}).get("podIP") == "10.240.0.5"


@pytest.mark.parametrize(("policy", "phase"), [("OnFailure", "Running"), ("Never", "Succeeded")])
async def test_a_failed_probe_restarts_a_container_that_exits_with_zero(
    lab: Lab, policy: str, phase: str
) -> None:
    """A hanging Job that handled SIGTERM counted as complete."""
    lab.pod["spec"]["restartPolicy"] = policy
    results = {"a-0": HEALTHY._replace(failure="failed liveness probe"), "a-1": HEALTHY}
    lab.node.prober.startup_and_liveness_result = results.get
    runtime = lab.node.runtime
    await lab.run_until(lambda: runtime.start_container.called or runtime.stop_sandbox.called)
    await lab.run_until(lambda: lab.worker.pod["status"]["phase"] == phase)
    assert runtime.start_container.called is (phase == "Running")
    suffix = ", will be restarted" if phase == "Running" else ""
    event = lab.node.events.record_pod_event.call_args_list[0].args[1:]
    assert event == ("Killing", f"Container a failed liveness probe{suffix}")


async def test_a_retried_final_status_keeps_what_controllers_wrote_meanwhile(lab: Lab) -> None:
    """It removed `DisruptionTarget`, and turned a failed pod into a succeeded one."""
    lab.node.patch_pod_status.side_effect = Unavailable("down")
    lab.node.delete_pod_from_api_server = AsyncMock()
    lab.pod["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z"
    await lab.run_until(lab.worker.has_stopped.is_set)
    disrupted: PodCondition = {"type": "DisruptionTarget", "status": "True"}
    lab.accept_writes()
    lab.worker.update({**lab.pod, "status": {"phase": "Failed", "conditions": [disrupted]}})
    await lab.run_until(lambda: lab.node.delete_pod_from_api_server.called)
    status = lab.worker.pod["status"]
    assert (status["phase"], disrupted in status["conditions"]) == ("Failed", True)


async def test_a_preempted_pod_has_stopped_while_the_api_server_hangs(lab: Lab) -> None:
    """The critical pod waited for the write of its victim's final status, as a shutdown must."""
    lab.node.patch_pod_status.side_effect = hang
    lab.worker.kill(PodKillRequest("Preempting", "", is_disruption=True))
    await lab.run_until(lab.worker.has_stopped.is_set)
    lab.node.volumes.tear_down.assert_awaited()
    assert not lab.worker.has_reported_stop.is_set()


async def test_the_log_of_an_adopted_container_gets_a_link(lab: Lab, tmp_path: Path) -> None:
    """Collectors that read `/var/log/containers`, such as Fluent Bit, found no logs."""
    log = lab.logs / "default_a_u/a/0.log"
    log.parent.mkdir(parents=True)
    log.touch()
    await lab.run_until(lambda: lab.node.patch_pod_status.called)
    assert (tmp_path / "containers/a_default_a-a-0.log").readlink() == log
    lab.node.runtime.stop_container.assert_not_called()


async def test_a_link_without_room_for_the_id_follows_restarts(lab: Lab, tmp_path: Path) -> None:
    """It stayed with the log of the previous instance."""
    name = lab.pod["metadata"]["name"] = "a" * 242
    logs = lab.logs / f"default_{name}_u/a"
    logs.mkdir(parents=True)
    for attempt in (0, 1):
        (logs / f"{attempt}.log").touch()
    await lab.run_until(lambda: lab.node.patch_pod_status.called)
    (link,) = (tmp_path / "containers").iterdir()
    lab.exit()
    await lab.run_until(lambda: link.readlink() == logs / "1.log")


@pytest.mark.parametrize(("policy", "reason"), [("Always", "PostStartHookError"), ("Never", None)])
async def test_a_failed_post_start_is_a_waiting_reason_if_a_restart_follows(
    lab: Lab, policy: str, reason: str | None
) -> None:
    lab.pod["spec"]["containers"].append({"name": "b", "image": "a"})
    lab.pod["spec"]["restartPolicy"] = policy
    lab.instances[:] = [instance("b")]
    lab.worker = PodWorker(lab.node, lab.pod, AsyncMock(), lambda _: "", AsyncMock())
    lab.node.hooks.run_post_start_hook.side_effect = ["failed", ""]

    def states() -> list[ContainerState]:
        statuses = (call.args[1] for call in lab.node.patch_pod_status.call_args_list)
        containers = (status["containerStatuses"][0] for status in statuses)
        return [container["state"] for container in containers if "containerID" in container]

    await lab.run_until(states)
    assert states()[0].get("waiting", {}).get("reason") == reason


async def test_a_pod_that_cannot_be_stopped_has_an_event(lab: Lab) -> None:
    lab.node.runtime.stop_sandbox.side_effect = Unavailable("the network plugin fails")
    lab.worker.kill(PodKillRequest("Evicted", ""))
    await lab.run_until(lambda: "FailedKillPod" in lab.event_reasons())


async def test_omitted_dns_settings_are_events(lab: Lab) -> None:
    lab.pod["spec"]["dnsPolicy"] = "None"
    lab.pod["spec"]["dnsConfig"] = {"nameservers": list("abcd"), "searches": ["a" * 254]}
    lab.node.read_pod_runtime_state.side_effect = lambda _: PodRuntimeState([], [])
    lab.node.runtime.run_sandbox.side_effect = hang
    lab.worker.is_admitted = True
    await lab.run_until(lambda: lab.node.runtime.run_sandbox.called)
    assert lab.event_reasons() == ["DNSConfigForming", "DNSConfigForming"]


@pytest.mark.parametrize("step", ["mount", "create"])
async def test_only_a_new_spec_retries_a_failed_start_early(lab: Lab, step: str) -> None:
    """Each error of containerd has a new ID, so its status caused ten attempts a second."""
    node, read = lab.node, lab.node.read_pod_runtime_state
    attempt = node.volumes.set_up if step == "mount" else node.runtime.create_container
    attempt.side_effect = Internal("failed")
    read.side_effect = lambda _: PodRuntimeState([] if step == "mount" else [sandbox()], [])
    node.clock, lab.worker.is_admitted = ManualClock(), True
    await lab.run_until(lambda: attempt.called)
    for _ in range(3):
        read.reset_mock()
        lab.worker.wake()
        await lab.run_until(lambda: read.called)
    assert attempt.call_count == 1
    await node.clock.advance(10)
    lab.worker.wake()
    await lab.run_until(lambda: attempt.call_count == 2)
    lab.worker.update({**lab.worker.pod, "spec": {"containers": [{"name": "a", "image": "b"}]}})
    await lab.run_until(lambda: attempt.call_count == 3)


async def test_a_failed_start_does_not_delay_the_replacement_of_its_sandbox(lab: Lab) -> None:
    """If the sandbox had died, the pod waited ten seconds for a new one."""
    node, sandboxes = lab.node, [sandbox()]
    node.read_pod_runtime_state.side_effect = lambda _: PodRuntimeState([*sandboxes], [])
    node.runtime.create_container.side_effect = Internal("the sandbox is not running")
    node.runtime.run_sandbox.side_effect = hang
    node.clock = ManualClock()
    await lab.run_until(lambda: "Failed" in lab.event_reasons())
    sandboxes[0] = replace(sandboxes[0], is_ready=False)
    lab.worker.wake()
    await lab.run_until(lambda: node.runtime.run_sandbox.called)


async def test_a_crashed_target_does_not_block_debugging_with_shared_processes(lab: Lab) -> None:
    """The ephemeral container waited for a target whose PID namespace it does not use."""
    lab.pod["spec"]["shareProcessNamespace"] = True
    lab.pod["spec"]["ephemeralContainers"] = [
        {"name": "debugger", "image": "a", "targetContainerName": "a"}
    ]
    lab.instances.clear()
    create = lab.node.runtime.create_container
    create.side_effect = hang
    await lab.run_until(lambda: create.called)
    assert create.call_args.args[2].name == "debugger"


async def test_readiness_is_reported_while_a_container_is_slow_to_stop(lab: Lab) -> None:
    """A hanging container that had failed both probes got traffic for its whole grace period."""
    prober, running = lab.node.prober, frozenset({"a-0"})
    prober.sync_probes_of_pod.return_value = (running, running)
    prober.startup_and_liveness_result.return_value = HEALTHY._replace(failure="failed")
    lab.node.runtime.stop_container.side_effect = hang
    await lab.run_until(lambda: lab.node.runtime.stop_container.called)
    await lab.run_until(lambda: "status" in lab.worker.pod)
    assert lab.worker.pod["status"]["containerStatuses"][0]["ready"]
    prober.sync_probes_of_pod.return_value = (running, frozenset())
    lab.worker.wake()
    await lab.run_until(lambda: not lab.worker.pod["status"]["containerStatuses"][0]["ready"])


@pytest.mark.parametrize("needs_links", [True, False])
async def test_a_container_waits_for_its_service_links(lab: Lab, *, needs_links: bool) -> None:
    """If a new agent got its pods before the Services, containers lacked their variables."""
    service = {"metadata": {"name": "db"}, "spec": {"clusterIP": "::1", "ports": [{"port": 1}]}}
    informer = MagicMock(objects={})

    async def list_services() -> AsyncIterator[list[object]]:
        informer.objects["default", "db"] = service
        yield []

    informer.changes = list_services
    services: SharedInformer[Service] = SharedInformer(informer)
    lab.node.references = PodReferencedObjectReader(AsyncMock(), services, {}, SystemClock())
    lab.pod["spec"]["enableServiceLinks"] = needs_links
    lab.instances.clear()
    await lab.run_until(lambda: lab.node.images.ensure_image_exists.called)
    for _ in range(20):
        await asyncio.sleep(0)
    if needs_links:
        await services.run()
    create = lab.node.runtime.create_container
    await lab.run_until(lambda: create.called)
    assert ("DB_SERVICE_HOST" in create.call_args.args[2].environment) is needs_links


async def test_a_container_stopped_for_a_new_image_starts_again_under_any_policy(lab: Lab) -> None:
    lab.pod["spec"]["restartPolicy"] = "Never"
    lab.instances[0] = instance("a", annotations={IMAGE_ANNOTATION: "old"})
    await lab.run_until(lambda: lab.node.runtime.create_container.called)


@pytest.mark.parametrize("policy", ["OnFailure", "Never"])
async def test_a_lost_sandbox_restarts_a_container_that_exits_with_zero(
    lab: Lab, policy: str
) -> None:
    """An unfinished Job that handled SIGTERM counted as complete."""
    lab.pod["spec"]["restartPolicy"], lab.node.runtime.run_sandbox.side_effect = policy, hang
    lab.node.read_pod_runtime_state.side_effect = lambda _: PodRuntimeState(
        [sandbox(is_ready=False)], [*lab.instances]
    )
    run_sandbox = lab.node.runtime.run_sandbox
    await lab.run_until(lambda: run_sandbox.called or is_terminal(lab.worker.pod))
    assert run_sandbox.called is (policy == "OnFailure")


def add_sidecar(lab: Lab) -> Container:
    sidecar: Container = {"name": "side", "image": "a", "restartPolicy": "Always"}
    lab.pod["spec"]["initContainers"] = [sidecar]
    lab.instances.append(instance("side"))
    return sidecar


async def test_the_pre_stop_hook_of_a_sidecar_runs_when_its_pod_begins_to_stop(lab: Lab) -> None:
    """It waited for the container that it was to drain, and never ran if that was killed."""
    add_sidecar(lab)["lifecycle"] = {"preStop": {"exec": {"command": ["drain"]}}}
    stop = lab.node.runtime.stop_container
    stop.side_effect = hang
    lab.worker.kill(PodKillRequest("Evicted", ""))
    await lab.run_until(lambda: stop.called and lab.node.hooks.run_pre_stop_hook.called)
    assert [call.args[0] for call in stop.call_args_list] == ["a-0"]


async def test_a_sidecar_does_not_wait_for_the_hook_of_one_that_stops_later(lab: Lab) -> None:
    add_sidecar(lab)["lifecycle"] = {"preStop": {"exec": {"command": ["wait"]}}}
    lab.pod["spec"]["initContainers"].append(
        {"name": "last", "image": "a", "restartPolicy": "Always"}
    )
    lab.instances.append(instance("last"))
    lab.node.hooks.run_pre_stop_hook.side_effect = hang
    stop = lab.node.runtime.stop_container
    lab.worker.kill(PodKillRequest("Evicted", ""))
    await lab.run_until(lambda: stop.call_count == 2)
    assert [call.args[0] for call in stop.call_args_list] == ["a-0", "last-0"]


@pytest.mark.parametrize(("grace_s", "sidecar_grace_s"), [(1, 2), (0, 0)])
async def test_a_sidecar_gets_time_to_exit_after_its_turn_has_come(
    lab: Lab, grace_s: int, sidecar_grace_s: int
) -> None:
    """It got only SIGKILL if another container had used up the grace period."""
    add_sidecar(lab)
    stop = lab.node.runtime.stop_container
    lab.worker.kill(PodKillRequest("Evicted", "", grace_s))
    await lab.run_until(lab.worker.has_stopped.is_set)
    assert stop.call_args.args == ("side-0", sidecar_grace_s)
