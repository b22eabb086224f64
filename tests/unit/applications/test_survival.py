"""The verdict says what the loss of each machine would really do."""

from __future__ import annotations

import json
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any

import pytest
from tests.support.orchestrator.placement import WITH_CLAIM, claim, node, service, simulation_of

from decube.applications.names import labels_of
from decube.applications.placement.replicas import PREFETCH_FAILURE
from decube.applications.status.services import ObservedApplication
from decube.applications.status.survival.inputs import EntryPoint, SurvivalInputs, Volume
from decube.applications.status.survival.verdict import judge_survival
from decube.kube.databases.instances import CLUSTER_LABEL, PRIMARY, ROLE_LABEL
from decube.kube.databases.replicated import (
    DATABASE_LABEL,
    STATUS_ANNOTATION,
    STOPPED_ANNOTATION,
    digest_of,
)
from decube.kube.fencing.marks import SINGLETON
from decube.kube.local_volumes import OnDiskVolumeRecord, VolumeDirectoryState, to_persistent_volume
from decube.kube.nodes import LABEL_ZONE
from decube.kube.replicated_volumes import MAX_LOSS
from decube.kube.unnamed_volumes.protocol import UNSAVED

if TYPE_CHECKING:
    from collections.abc import Sequence

    from tests.support.orchestrator.controllers import Json

    from decube.applications.placement.replicas import Replicas
    from decube.applications.status.types import Survival

THREE = (node("m1"), node("m2"), node("m3"))
ON_M1 = to_persistent_volume(
    "v", "m1", OnDiskVolumeRecord(), "Delete", VolumeDirectoryState.PRESENT
)
TAINT = [{"key": "team", "value": "other", "effect": "NoSchedule"}]


async def judge(
    *services: Replicas,
    nodes: Sequence[Json] = THREE,
    others: Sequence[Replicas] = (),
    names_all_machines: bool = True,
    **inputs: Any,  # noqa: ANN401
) -> Survival:
    observed = ObservedApplication(
        objects=inputs.pop("objects", {}),
        pods=inputs.pop("instances", [pod for replicas in services for pod in replicas.pods]),
        unready_nodes=(),
        missing_secrets=inputs.pop("missing_secrets", {}),
        now=datetime(2026, 1, 1, tzinfo=UTC),
    )
    pods = (pod for replicas in (*services, *others) for pod in replicas.pods)
    inputs = {"simulation": simulation_of(*nodes, *pods), "node_timeout_s": 40} | inputs
    by_name = {item["metadata"]["name"]: item for item in nodes}
    known = SurvivalInputs(observed=observed, replicas=services, nodes=by_name, **inputs)
    return await judge_survival(known, names_all_machines=names_all_machines)


def outcomes(survival: Survival) -> dict[str, str]:
    return {loss.machine: loss.outcome for loss in survival.machines}


def worst(survival: Survival) -> str:
    effect = survival.machines[0].effects[0]
    return f"{effect.outcome}: {effect.detail}; {effect.remedy}"


async def test_spread_replicas_survive_and_a_single_one_recovers() -> None:
    survival = await judge(service("web", "m1", "m2"), service("worker", "m2"))
    assert outcomes(survival) == {"m1": "survives", "m2": "recovers", "": "survives"}
    assert survival.summary.endswith("at worst with an interruption")
    assert survival.machines[1].effects[0].remedy == "give it `deploy.replicas: 2`"


@pytest.mark.parametrize(
    ("other", "spec", "expected"),
    [
        (node("m2", memory="512Mi"), {}, "fails: the other machines lack memory for it;"),
        (node("m2", taints=TAINT), {}, "fails: no other machine accepts its pod"),
        (node("m2", unschedulable=True), {}, "fails: no other machine accepts its pod"),
        (
            node("m2"),
            {"nodeSelector": {"kubernetes.io/hostname": "m1"}},
            "fails: no other machine m",
        ),
        (node("m2", digest=""), {}, "unknown: no other machine has its image yet"),
        (node("m2", digest="b"), {}, "unknown: the other machines have another version of web:1"),
        (node("m2"), {"volumes": [{"name": "a", "hostPath": {"path": "/srv"}}]}, "unknown: it mou"),
    ],
)
async def test_a_replacement_needs_a_machine_that_can_run_it(
    other: Json, spec: Json, expected: str
) -> None:
    survival = await judge(service("web", "m1", **spec), nodes=[node("m1"), other])
    assert worst(survival).startswith(expected)


async def test_the_pods_of_the_lost_machine_compete_for_room() -> None:
    nodes = [node("m1"), node("m2", memory="1500Mi")]
    survival = await judge(service("web", "m1"), service("worker", "m1"), nodes=nodes)
    assert [effect.outcome for effect in survival.machines[0].effects] == ["fails", "recovers"]
    survival = await judge(service("web", "m1"), nodes=nodes, others=[service("secret", "m1")])
    assert worst(survival).startswith("unknown: the other machines lack memory for it, if other")
    assert "secret" not in str(survival)


async def test_one_loss_leaves_the_simulation_as_it_was_for_the_next() -> None:
    nodes = [node("m1", memory="2Gi"), node("m2", memory="2Gi")]
    survival = await judge(service("web", "m1"), service("worker", "m2"), nodes=nodes)
    assert outcomes(survival) == {"m1": "recovers", "m2": "recovers"}


async def test_without_a_server_nothing_is_replaced_and_dead_pods_get_requests() -> None:
    inputs: Json = {"essential_servers": {"m1", "m3"}, "servers_needed": 1}
    for web in (service("web", "m1"), service("web", "m1", "m2")):
        survival = await judge(web, **inputs)
        assert survival.summary == "does not survive the loss of m1"
        assert "three servers" in worst(survival)
    survival = await judge(service("web", "m1"), essential_servers={"m1"}, servers_needed=2)
    assert "bring back the servers" in worst(survival)


@pytest.mark.parametrize(
    ("copy", "m2", "outcome"),
    [
        ("", node("m2"), "fails"),
        ("Stale", node("m2"), "fails"),
        ("Current", node("m2"), "recovers"),
        ("Current", node("m2", memory="512Mi"), "fails"),
    ],
)
async def test_a_volume_needs_a_current_copy_with_room_beside_it(
    copy: str, m2: Json, outcome: str
) -> None:
    volumes = {"data": Volume(claim(copy), ON_M1)}
    database = service("db", "m1", volumes=WITH_CLAIM)
    survival = await judge(database, nodes=[node("m1"), m2, node("m3")], volumes=volumes)
    assert survival.outcome == outcome


@pytest.mark.parametrize(
    ("state", "expected"),
    [("Ready", ["recovers", "survives", "survives"]), ("Degraded", ["fails"] * 3)],
)
async def test_a_database_survives_only_with_all_its_instances(
    state: str, expected: list[str]
) -> None:
    database: Json = service("db", "m1", "m2", "m3")
    deployment = database.deployment
    for obj in (deployment, *database.pods):
        obj["metadata"]["labels"] |= {DATABASE_LABEL: "db-pg", CLUSTER_LABEL: "db-pg"}
    database.pods[0]["metadata"]["labels"][ROLE_LABEL] = PRIMARY
    status = {"state": state, "detail": "", "observed": digest_of(deployment)}
    deployment["metadata"]["annotations"][STATUS_ANNOTATION] = json.dumps(status)
    survival = await judge(objects={"deployment/db": deployment}, instances=database.pods)
    assert list(outcomes(survival).values()) == expected
    deployment["metadata"]["annotations"][STOPPED_ANNOTATION] = "true"
    assert "it is stopped" in worst(await judge(objects={"deployment/db": deployment}))


async def test_a_pod_with_a_copy_gets_the_room_that_others_leave() -> None:
    """It was promised room that a stateless pod, or one of another application, took."""
    inputs: Json = {"volumes": {"data": Volume(claim("Current"), ON_M1)}}
    inputs["nodes"] = [node("m1"), node("m2", memory="1500Mi"), node("m3", memory="1Mi")]
    database = service("db", "m1", volumes=WITH_CLAIM)
    survival = await judge(database, service("web", "m1"), **inputs)
    assert (survival.machines[0].effects[0].subject, survival.outcome) == ("db", "fails")
    inputs["others"] = [service("other", "m1", volumes=WITH_CLAIM)]
    assert (await judge(database, **inputs)).outcome == "recovers"
    survival = await judge(database, copy_nodes={("shop", "data"): "m2"}, **inputs)
    assert "if other pods come first" in worst(survival)


async def test_services_that_share_a_replicated_volume_follow_its_copy() -> None:
    """Their dead pods kept them away from it, through the affinity that joins them."""
    term = WEB_PODS | {"topologyKey": "kubernetes.io/hostname"}
    affinity = {"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
    web = service("web", "m1", volumes=WITH_CLAIM, affinity=affinity)
    survival = await judge(web, volumes={"data": Volume(claim("Current"), ON_M1)})
    assert survival.outcome == "recovers"


async def test_a_machine_that_serves_nfs_is_needed() -> None:
    share = {"name": "a", "nfs": {"server": "10.0.0.3", "path": "/srv"}}
    survival = await judge(service("web", "m1", "m2", volumes=[share]))
    assert outcomes(survival) == {"m1": "survives", "m2": "survives", "m3": "fails"}


async def test_a_volume_counts_also_while_no_pod_uses_it() -> None:
    survival = await judge(service("web", "m2", "m3"), volumes={"data": Volume(claim(), ON_M1)})
    assert survival.summary == "does not survive the loss of m1"


async def test_files_outside_of_volumes_are_lost() -> None:
    web: Json = service("web", "m1", "m2")
    unsaved = {"type": UNSAVED, "status": "True", "message": '{"written": ["/uploads"]}'}
    web.pods[0]["status"]["conditions"].append(unsaved)
    assert worst(await judge(web)).startswith("fails: its files in /uploads")
    for pod in web.pods:
        pod["metadata"]["ownerReferences"][0]["kind"] = "DaemonSet"
    assert worst(await judge(instances=web.pods)).startswith("fails: its files in /uploads")


async def test_what_a_next_pod_would_lack_counts() -> None:
    web = service("web", "m1")
    assert (await judge(web, missing_secrets={"deployment/web": "env"})).outcome == "fails"
    assert (await judge(web, exceeded_quota="team")).outcome == "unknown"
    assert (await judge(web, simulation=None)).outcome == "unknown"
    web.replica_set["metadata"]["annotations"][PREFETCH_FAILURE] = "m3: 401 Unauthorized"
    assert "401" in worst(await judge(web, nodes=[*THREE[:2], node("m3", digest="")]))


async def test_a_service_that_is_not_ready_survives_nothing() -> None:
    web = service("web", "m1")
    web.pods[0]["status"]["conditions"] = []
    assert outcomes(await judge(web, unready_services=["web"])) == {"m1": "unknown", "": "unknown"}


@pytest.mark.parametrize(
    "entry",
    [
        EntryPoint("web", ["10.0.0.3"]),
        EntryPoint("web", ["192.0.2.1"], is_virtual=True),
        EntryPoint("shop.example", ["10.0.0.1", "10.0.0.3"], proxy_nodes={"m3"}),
    ],
)
async def test_the_way_in_counts_and_only_administrators_learn_its_machine(entry: Json) -> None:
    web, inputs = service("web", "m1", "m2"), {"entry_points": [entry], "essential_servers": {"m3"}}
    assert outcomes(await judge(web, **inputs))["m3"] == "fails"  # type: ignore[arg-type]
    survival = await judge(web, names_all_machines=False, **inputs)  # type: ignore[arg-type]
    assert (outcomes(survival)[""], "m3" in str(survival)) == ("fails", False)


async def test_addresses_of_machines_are_a_condition() -> None:
    entry = EntryPoint("web", ["10.0.0.1", "10.0.0.2"])
    survival = await judge(service("web", "m1", "m2"), entry_points=[entry])
    assert (survival.outcome, "another machine's" in survival.conditions[0]) == ("survives", True)


async def test_a_quick_recovery_needs_witnesses() -> None:
    """It promised seconds where no node could confirm the loss."""
    web, foreign = service("web", "m1"), node("m3")
    foreign["metadata"]["annotations"].clear()
    for nodes, servers, is_late in (
        (THREE, [], False),
        (THREE[:2], ["m2"], False),
        (THREE[:2], ["m2", "elsewhere"], True),
        ([*THREE[:2], foreign], ["m2"], True),
    ):
        survival = await judge(web, nodes=nodes, server_machines=servers)
        assert ("six minutes" in worst(survival)) == is_late


WEB_PODS = {"topologyKey": LABEL_ZONE, "labelSelector": {"matchLabels": labels_of("shop", "web")}}


@pytest.mark.parametrize(
    ("zones", "spec"),
    [
        (
            "aa",
            {
                "affinity": {
                    "podAntiAffinity": {
                        "requiredDuringSchedulingIgnoredDuringExecution": [WEB_PODS]
                    }
                }
            },
        ),
        ("ab", {"topologySpreadConstraints": [WEB_PODS | {"whenUnsatisfiable": "DoNotSchedule"}]}),
    ],
)
def test_a_dead_machine_still_counts_for_its_zone(zones: str, spec: Json) -> None:
    """The simulation removed the node, and so found room that the scheduler then denied."""
    nodes = [node("m1"), node("m2")]
    for item, zone in zip(nodes, zones, strict=True):
        item["metadata"]["labels"][LABEL_ZONE] = zone
    pods = service("web", "m1", *["m2"] * (zones == "ab"), **spec).pods
    simulation, key = simulation_of(*nodes, *pods), ("shop", "web-1-0")
    before = simulation.fit_another(key)
    assert not simulation.fit_replacements("m1", {key: ()}, after_others=True)[key].nodes
    assert simulation.fit_another(key) == before


def singleton(machine: str) -> Replicas:
    beat = service("beat", machine)
    beat.pods[0]["metadata"]["annotations"][SINGLETON] = "beat"
    return beat


async def test_a_singleton_waits_for_its_fence_and_is_not_told_to_run_twice() -> None:
    assert worst(await judge(singleton("m1"))).endswith("once this one is cut off; ")


async def test_a_fence_closes_without_its_partner_and_the_last_server() -> None:
    """The loss of a machine without any of the application's pods counted as harmless."""
    inputs: Json = {"essential_servers": {"m2"}, "servers_needed": 1}
    volumes = {"data": Volume(claim("Current"), ON_M1)}
    survival = await judge(service("db", "m1", volumes=WITH_CLAIM), volumes=volumes, **inputs)
    assert outcomes(survival)["m2"] == "fails"
    assert outcomes(await judge(singleton("m1"), **inputs))["m2"] == "unknown"
    assert outcomes(await judge(singleton("m1"), nodes=THREE[:2], **inputs))["m2"] == "fails"


async def test_a_copy_that_may_lose_nothing_does_not_take_over() -> None:
    strict = claim("Current")
    strict["metadata"]["annotations"][MAX_LOSS] = "0s"
    database = service("db", "m1", volumes=WITH_CLAIM)
    survival = await judge(database, volumes={"data": Volume(strict, ON_M1)})
    assert worst(survival).startswith("fails: its copy waits for `decube volumes promote`")


@pytest.mark.parametrize(
    ("timeout_s", "expected"), [(40, "recovers"), (90, "unknown"), (300, "fails")]
)
async def test_without_witnesses_the_loss_of_a_copy_depends_on_the_node_timeout(
    timeout_s: float, expected: str
) -> None:
    """The verdict assumed the default, and promised a failover that would wait for a person."""
    database = service("db", "m1", volumes=WITH_CLAIM)
    volumes = {"data": Volume(claim("Current"), ON_M1)}
    survival = await judge(database, nodes=THREE[:2], volumes=volumes, node_timeout_s=timeout_s)
    assert worst(survival).startswith(expected)


@pytest.mark.parametrize(
    ("image", "expected"),
    [("postgres:18", "give the service db `x-decube"), ("postgres-exporter:1", "on the volume")],
)
async def test_postgres_is_advised_to_replicate_the_service(image: str, expected: str) -> None:
    database = service("db", "m1", volumes=WITH_CLAIM)
    database.deployment["spec"]["template"]["spec"]["containers"][0]["image"] = image
    assert expected in worst(await judge(database, volumes={"data": Volume(claim(), ON_M1)}))
