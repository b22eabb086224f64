"""Ordinary manifests that resemble mistakes are no problems, and large ones cost little."""

from __future__ import annotations

import tracemalloc

import pytest
from tests.support.cost import calls_on_loop
from tests.support.orchestrator.diagnosis import (
    EARLIER,
    JUST_NOW,
    Stored,
    evaluator_of,
    pod,
    stored,
    workload,
)
from tests.unit.apiserver.diagnosis.test_mistakes import (
    ACCOUNT,
    DB,
    WEB,
    app,
    binding,
    budget,
    crashing,
    policy,
    ports,
    service,
    variable,
    why,
)

from decube.access.users import User
from decube.apiserver.auth.denied_requests import DeniedRequestLog
from decube.apiserver.http.request_info import ResourceRequest
from decube.kit.clock import SystemClock
from decube.kube import kinds
from decube.kube.errors import StatusError


def alias(name: str) -> Stored:
    return stored(kinds.SERVICES, "alias", spec={"type": "ExternalName", "externalName": name})


def closed_metrics_port() -> list[Stored]:
    both = [{"port": 80, "targetPort": 8080}, {"port": 9090, "targetPort": 9090}]
    return [service(ports=both), *app(), policy("Ingress", WEB, ports(8080))]


def service_of_the_primary() -> list[Stored]:
    db = workload(kinds.STATEFUL_SETS, "db", replicas=1, readyReplicas=1)
    db[1]["spec"]["serviceName"] = "db"
    labels = {"app": "db", "role": "primary"}
    return [
        db,
        pod("db-0", db, {"labels": labels}),
        service("db", clusterIP="None", selector=labels),
    ]


def operators(guard: Stored) -> list[Stored]:
    owner = {"apiVersion": "example.com/v1", "kind": "Database", "name": "db", "uid": "1"}
    guard[1]["metadata"]["ownerReferences"] = [owner | {"controller": True}]
    return [guard, *app()]


def restarted_after_a_long_run() -> list[Stored]:
    objects = app()
    ended = {"exitCode": 255, "startedAt": EARLIER, "finishedAt": JUST_NOW}
    states = {"state": {"running": {"startedAt": JUST_NOW}}, "lastState": {"terminated": ended}}
    objects[2][1]["status"]["containerStatuses"] = [{"name": "main", "restartCount": 2, **states}]
    return objects


def name_of_a_finished_migration() -> list[Stored]:
    name = service("migrate", clusterIP="None")
    name[1]["metadata"]["labels"] = {"decube.io/application": "shop"}
    return [name]


CASES: dict[str, list[Stored]] = {
    "the name of a finished migration": name_of_a_finished_migration(),
    "an alias of another cluster's Service": [alias("db.shop.svc.clusterset.local")],
    "an alias of an external host": [alias("db.eu.svc.example.com")],
    "a port that is closed on purpose": closed_metrics_port(),
    "a label that pods get later": service_of_the_primary(),
    "an account that needs no binding": [stored(kinds.SERVICE_ACCOUNTS, "a"), binding(account="b")],
    "a binding of a controller's account": [binding(account="scaler", namespace="kube-system")],
    "an operator's budget for later": operators(budget(1, DB)),
    "a second reboot": restarted_after_a_long_run(),
}


@pytest.mark.parametrize("case", CASES)
async def test_it_is_no_problem(case: str) -> None:
    assert (await why(CASES[case])).causes == []


@pytest.mark.parametrize("name", ["db.shop.svc", "db.shop.svc.cluster.local."])
async def test_an_alias_of_a_missing_service_is_one(name: str) -> None:
    assert (await why([alias(name)])).causes


async def test_the_binding_of_a_namesake_is_not_blamed_for_an_account_that_has_its_own() -> None:
    leftover = binding(namespace="staging")
    other = stored(
        kinds.ROLE_BINDINGS, "old", **{key: leftover[1][key] for key in ("roleRef", "subjects")}
    )
    diagnosis = await why([*crashing(), binding(), other])
    assert (diagnosis.causes[-1].kind, diagnosis.hints) == ("Pod", [])


async def test_repeated_references_do_not_multiply_a_config_map_in_memory() -> None:
    large = stored(kinds.CONFIG_MAPS, "large", data={f"k{n}": "-" * 1000 for n in range(200)})
    objects = [*app({"envFrom": [{"configMapRef": {"name": "large"}}] * 500}), large, ACCOUNT]
    async with evaluator_of(objects) as evaluator:
        tracemalloc.start()
        try:
            await evaluator.diagnose(kinds.DEPLOYMENTS, "default", "web", lambda *_: True)
            assert tracemalloc.get_traced_memory()[1] < 20 << 20
        finally:
            tracemalloc.stop()


async def test_similar_keys_are_only_searched_for_the_findings_that_are_shown() -> None:
    async def calls(count: int) -> int:
        large = stored(kinds.CONFIG_MAPS, "large", data={f"key-{n}": "" for n in range(100)})
        env = [variable("configMapKeyRef", "large", f"key_{n}")["env"][0] for n in range(count)]
        async with evaluator_of([*app({"env": env}), large]) as evaluator:
            key = kinds.DEPLOYMENTS, "default", "web"
            return await calls_on_loop(lambda: evaluator.diagnose(*key, lambda *_: True))

    assert await calls(100) < 2 * await calls(10)


def test_a_client_cannot_put_its_own_text_into_the_next_step() -> None:
    """The namespace of a denied request ends up in a command for an administrator to copy."""

    def deny(*_: object) -> None:
        raise StatusError("Forbidden", "no")

    log = DeniedRequestLog(deny, SystemClock())
    user = User(name="system:serviceaccount:default:web", uid="1", method="token")
    for namespace, subresource in (("a; echo", ""), ("a", "log. Now run"), ("shop", "log")):
        log.record(user, ResourceRequest(kinds.PODS, "get", namespace, "web", subresource))
    assert list(map(str, log.of_account("1"))) == ["cannot get pods/log in the namespace shop"]
