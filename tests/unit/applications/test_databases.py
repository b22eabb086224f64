"""The translation, the guards and the plans of replicated PostgreSQL services."""

from __future__ import annotations

from copy import deepcopy
from dataclasses import replace
from typing import Any

import msgspec
import pytest
from tests.unit.applications.test_translation import run

from decube.applications.compose.databases.translation import with_database_spec
from decube.applications.databases.guards import require_machines, require_usable_data
from decube.applications.databases.lifecycle import plan_database
from decube.applications.databases.lost_instances import REPLACEMENT_DELAY_S
from decube.applications.databases.manifests import new_cluster, new_first_claim
from decube.applications.databases.observed import DatabasePlan, ObservedDatabase
from decube.applications.databases.operator import require_recent_operator
from decube.backups.server.backup_plan import plan_backup
from decube.kit.errors import Conflict, Invalid
from decube.kube.addons.manifests import read_addon
from decube.kube.databases.instances import ROLE_LABEL, STAGE_ANNOTATION
from decube.kube.databases.replicated import STATUS_ANNOTATION, DatabaseSpec, spec_of
from decube.kube.deleted_volumes.deletions import new_claim_deletion
from decube.kube.metadata import name_of

Json = dict[str, Any]
DATA = {"type": "volume", "source": "data", "target": "/var/lib/postgresql/data"}
SINGLE = {"image": "postgres:17", "volumes": [DATA]}
REPLICATED = SINGLE | {"x-decube": {"replicated": True}}
READY = {"conditions": [{"type": "Ready", "status": "True"}]}


def objects(**services: Json) -> Json:
    return run(services, volumes={"data": {}, "other": {}})[0]


def database(**changes: object) -> tuple[Json, DatabaseSpec]:
    deployment = objects(db=REPLICATED | changes)["deployment/db"]
    deployment["metadata"] |= {"namespace": "shop", "uid": "of-db"}
    spec = spec_of(deployment)
    assert spec is not None
    return deployment, spec


def claim(name: str, stage: str = "", *, is_bound: bool = True) -> Json:
    """Return the service's volume `data`, or the claim of an instance. The first is the primary."""
    made = new_first_claim(*database())
    made["metadata"] |= {"name": name, "uid": f"of-{name}"}
    made["metadata"]["annotations"][STAGE_ANNOTATION] = stage
    made["metadata"]["labels"][ROLE_LABEL] = "primary" if name == "db-pg-1" else "replica"
    made["metadata"]["labels"]["cnpg.io/instanceName"] = name
    if name == "data":
        made["metadata"]["labels"] = {}
    made["spec"] |= {"volumeName": name} if is_bound else {}
    return made


def nodes(*ready: str) -> Json:
    return {name: {"metadata": {"name": name}, "status": READY} for name in ready}


def steps_of(plan: DatabasePlan) -> list[str]:
    def mark(change: Json) -> str:
        return "".join(f" {stage}" for stage in change.get("annotations", {}).values())

    def name(obj: Json) -> str:
        is_job = obj["kind"] == "Job"
        pod = obj["spec"]["template"]["spec"] if is_job else {}
        return str(pod["containers"][0]["args"][0] if is_job else obj["metadata"]["name"])

    return [f"{step.verb} {name(step.obj)}{mark(step.metadata)}" for step in plan.steps]


def without_cluster(*claims: Json, is_single: bool = False) -> ObservedDatabase:
    deployment, spec = database()
    deployment = with_database_spec(deployment, msgspec.structs.replace(spec, is_single=is_single))
    volumes = {name_of(found): found for found in claims if name_of(found) == "data"}
    instances = [found for found in claims if found not in volumes.values()]
    return ObservedDatabase(name="db-pg", deployment=deployment, claims=instances, volumes=volumes)


def running(*ready_nodes: str, absent_s: float = 0) -> ObservedDatabase:
    """Return a database on the nodes 1 to 3. With `absent_s`, the third instance is missing."""
    deployment, spec = database()
    earlier = '{"state": "Ready", "detail": "", "rolled_out": "x"}'
    deployment["metadata"]["annotations"][STATUS_ANNOTATION] = earlier
    cluster = new_cluster(deployment, spec, is_initialized=True)
    cluster["metadata"]["uid"] = "of-cluster"
    cluster["status"] = dict.fromkeys(("currentPrimary", "targetPrimary"), "db-pg-1") | {
        "phase": "Cluster in healthy state",
        "conditions": [{"type": "Initialized", "status": "True"}],
    }
    claims = [claim(f"db-pg-{number}") for number in "123"]
    pods = [
        {
            "kind": "Pod",
            "metadata": own["metadata"] | {"annotations": cluster["metadata"]["annotations"]},
            "spec": {
                "nodeName": number,
                "containers": [{"image": "postgres:17"}],
                "volumes": [{"persistentVolumeClaim": {"claimName": f"db-pg-{number}"}}],
            },
            "status": READY | {"phase": "Running"},
        }
        for number, own in zip("123", claims, strict=True)
    ]
    return ObservedDatabase(
        name="db-pg",
        deployment=deployment,
        cluster=cluster,
        claims=claims,
        pods=pods,
        nodes={"3": {"metadata": {"name": "3"}}} | nodes(*ready_nodes),
        nodes_of_claims={f"db-pg-{number}": number for number in "123"},
        streaming=["db-pg-2"] if absent_s else ["db-pg-2", "db-pg-3"],
        absent_s={"db-pg-3": absent_s} if absent_s else {},
    )


def test_the_names_of_a_replicated_service_lead_only_to_its_primary() -> None:
    translated = objects(db=REPLICATED | {"ports": [{"target": 5432, "published": "5432"}]})
    for name in ("db", "db-address", "db-published"):
        assert translated[f"service/{name}"]["spec"]["selector"][ROLE_LABEL] == "primary"
    assert translated["deployment/db"]["spec"]["replicas"] == 0


def test_the_cluster_has_the_image_and_the_settings_of_the_service() -> None:
    command = ["postgres", "-c", "work_mem=8MB", "--shared-preload-libraries=a,b"]
    own = database(image="postgres:17.2-alpine3.21", command=command)
    spec = new_cluster(*own, is_initialized=False)["spec"]
    assert (spec["imageName"], spec["postgresUID"]) == ("postgres:17.2-alpine3.21", 70)
    assert spec["postgresql"]["parameters"]["work_mem"] == "8MB"
    assert spec["postgresql"]["shared_preload_libraries"] == ["a", "b"]
    assert "initdb" not in spec["bootstrap"]


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"image": "postgres"}, "x-decube.replicated: it needs the image postgres with a version"),
        ({"image": "mysql:17"}, "give this key to their volumes"),
        ({"image": "postgres:18"}, "needs a volume at /var/lib/postgresql;"),
        ({"volumes": [DATA | {"target": "/var/lib/postgresql"}]}, "needs a volume at"),
        ({"volumes": [DATA, DATA | {"source": "other", "target": "/x"}]}, "cannot mount /x"),
        ({"scale": 2}, "with one replica"),
        ({"entrypoint": ["sh"]}, "db.entrypoint: a replicated database cannot have this key"),
        ({"command": ["postgres", "-N", "9"]}, "-N is no setting"),
        ({"command": ["-c", "synchronous_commit=off"]}, "needs synchronous_commit=on or"),
        ({"command": ["-c", "hba_file=/x"]}, "sets hba_file itself"),
        ({"environment": {"PGPORT": "1"}}, "environment.PGPORT"),
        ({"user": "1000:1000"}, "db.user: a replicated database runs as the image's own"),
    ],
)
def test_what_a_cluster_cannot_do_is_an_error(change: Json, message: str) -> None:
    with pytest.raises(Invalid, match=message):
        objects(db=REPLICATED | change)


@pytest.mark.parametrize(
    ("services", "message"),
    [
        ({"store": SINGLE}, "store would find data empty"),
        ({"db": REPLICATED | {"volumes": [DATA | {"source": "other"}]}}, "not have the volume"),
        ({"db": REPLICATED | {"image": "postgres:17-alpine"}}, "those of postgres:17,"),
        ({"db": SINGLE | {"image": "postgres:16"}}, "those of postgres:17,"),
    ],
)
def test_a_deployment_cannot_separate_a_service_from_its_data(services: Json, message: str) -> None:
    with pytest.raises(Conflict, match=message):
        require_usable_data(list(objects(**services).values()), {}, [claim("db-pg-1")])


def test_only_a_new_database_needs_three_machines() -> None:
    two, deployments = nodes("1", "2").values(), [database()[0]]
    with pytest.raises(Conflict, match="needs 3 machines, and can use 2: 1 more"):
        require_machines(deployments, [], two)
    require_machines(deployments, [claim("db-pg-1")], two)


@pytest.mark.parametrize(
    ("volume", "primary", "to_replicate", "to_be_single"),
    [
        ("", None, ["create db-pg-1"], []),
        ("", "incomplete", ["create replicate"], ["delete db-pg-1"]),
        ("unused", "incomplete", ["create create"], ["delete db-pg-1"]),
        ("outdated", "incomplete", ["patch db-pg-1 None"], ["patch db-pg-1 None"]),
        ("outdated", "", ["start db-pg"], ["delete data"]),
        ("unused", "", ["start db-pg"], ["patch data incomplete"]),
        ("incomplete", "", ["delete data"], ["create unreplicate"]),
        ("incomplete", "outdated", ["patch data None"], ["patch data None"]),
        ("", "outdated", ["delete db-pg-1"], []),
    ],
)
def test_a_conversion_goes_on_or_turns_back_from_each_stage(
    volume: str, primary: str | None, to_replicate: list[str], to_be_single: list[str]
) -> None:
    claims = [claim("data", is_bound=False) if volume == "unused" else claim("data", volume)]
    claims += [] if primary is None else [claim("db-pg-1", primary)]
    assert steps_of(plan_database(without_cluster(*claims))) == to_replicate
    assert steps_of(plan_database(without_cluster(*claims, is_single=True))) == to_be_single


@pytest.mark.parametrize("is_single", [False, True])
@pytest.mark.parametrize(
    ("claims", "detail"),
    [
        ({"data": "", "db-pg-1": ""}, "both the volume data and the instances"),
        ({"data": "outdated"}, "its data are gone"),
        ({"db-pg-1": "outdated"}, "its data are gone"),
        ({"db-pg-2": ""}, "no claim is the primary's"),
    ],
)
def test_nothing_changes_unless_it_is_clear_where_the_data_are(
    claims: Json, detail: str, *, is_single: bool
) -> None:
    observed = without_cluster(*(claim(*entry) for entry in claims.items()), is_single=is_single)
    status, steps = plan_database(observed)
    assert status is not None
    assert (status.state, detail in status.detail, steps) == ("Failed", True, ())


def test_a_database_whose_claims_were_deleted_does_not_start_empty() -> None:
    observed = without_cluster(claim("data", is_bound=False))
    assert observed.deployment is not None
    earlier = '{"state": "Stopped", "detail": "", "has_data": true}'
    observed.deployment["metadata"]["annotations"][STATUS_ANNOTATION] = earlier
    assert not plan_database(observed).steps


def test_a_conversion_deletes_no_other_volume_of_the_service() -> None:
    """One that was undone deleted all volumes of the earlier file, such as one with dumps."""
    volumes = {"data": claim("data", "outdated"), "dumps": claim("dumps")}
    for observed in (without_cluster(claim("db-pg-1"), is_single=True), running("1", "2", "3")):
        assert steps_of(plan_database(replace(observed, volumes=volumes))) == ["delete data"]


def test_no_data_are_copied_back_for_a_server_that_would_need_two_nodes() -> None:
    claims = claim("db-pg-1"), claim("data", is_bound=False)
    observed = replace(without_cluster(*claims, is_single=True), nodes=nodes("1", "2"))
    observed = replace(observed, volumes={**observed.volumes, "init": claim("init")})
    for node, steps in (("1", ["patch data incomplete"]), ("2", [])):
        plan = plan_database(replace(observed, nodes_of_claims={"db-pg-1": "1", "init": node}))
        assert steps_of(plan) == steps


@pytest.mark.parametrize("is_single", [False, True])
def test_standbys_are_kept_if_the_files_of_the_primary_are_gone(*, is_single: bool) -> None:
    """A start deleted the last two copies."""
    observed = without_cluster(claim("db-pg-1"), claim("db-pg-2"), is_single=is_single)
    status, steps = plan_database(replace(observed, missing=["db-pg-1"]))
    assert status is not None
    assert (status.detail, steps) == ("the files of db-pg-1 are gone", ())


def test_an_undeleted_volume_stays_and_is_reported_before_the_database_stops() -> None:
    """It was deleted again. Without its mark, it let a conversion and its rollback fail."""
    outdated: Any = claim("data", "outdated")
    assert STAGE_ANNOTATION not in new_claim_deletion(outdated, "", []).annotations
    observed = replace(running("1", "2", "3"), volumes={"data": claim("data")})
    status, steps = plan_database(observed)
    assert status is not None
    assert (status.state, "both the volume data" in status.detail, steps) == ("Degraded", True, [])
    single, stored = list(objects(db=SINGLE).values()), {"deployment/db": database()[0]}
    with pytest.raises(Conflict, match="both the volume data"):
        require_usable_data(single, stored, [*observed.claims, claim("data")])
    require_usable_data(single, stored, [*observed.claims, claim("data", is_bound=False)])
    with pytest.raises(Conflict, match="both the volume data"):
        require_usable_data([database()[0]], objects(db=SINGLE), [claim("db-pg-1"), claim("data")])


@pytest.mark.parametrize(("is_cloning", "state"), [(False, "Starting"), (True, "Copying")])
def test_the_time_of_a_clone_does_not_count_against_a_deployment(
    *, is_cloning: bool, state: str
) -> None:
    """A large database was converted back while its standbys were being cloned."""
    observed = replace(running("1", "2", "3", absent_s=1), is_cloning=is_cloning)
    assert observed.deployment is not None
    del observed.deployment["metadata"]["annotations"][STATUS_ANNOTATION]
    status, _ = plan_database(observed)
    assert status is not None
    assert status.state == state


def test_a_failed_init_script_is_reported_without_its_statement() -> None:
    """The status had the password in it."""
    observed = without_cluster(claim("db-pg-1", "incomplete"))
    (job,) = (step.obj for step in plan_database(observed).steps)
    error = 'psql:/docker-entrypoint-initdb.d/1.sql:1: ERROR:  role "ada" already exists'
    message = f"[9] STATEMENT:  CREATE USER ada\n\tPASSWORD 'hunter2';\n{error}\n"
    ended = {"state": {"terminated": {"exitCode": 1, "message": message}}}
    metadata = {"name": "job", "labels": {"batch.kubernetes.io/job-name": name_of(job)}}
    pod = {"metadata": metadata, "spec": {}, "status": {"containerStatuses": [ended]}}
    status, _ = plan_database(replace(observed, jobs=[job], pods=[pod]))
    assert status is not None
    assert status.detail == f"creating the database has failed: {error}"


def test_a_deleted_cluster_releases_its_claims_and_names_the_last_primary() -> None:
    observed = deepcopy(running("1", "2", "3"))
    assert observed.cluster is not None
    observed.cluster["metadata"]["deletionTimestamp"] = "2027-01-01T00:00:00Z"
    observed.cluster["status"]["currentPrimary"] = "db-pg-2"
    for owned in observed.claims:
        owned["metadata"]["ownerReferences"] = [{"kind": "Cluster"}]
    changes = [step.metadata for step in plan_database(observed).steps]
    assert [change["labels"][ROLE_LABEL] for change in changes] == ["replica", "primary", "replica"]
    assert all(change["ownerReferences"] is None for change in changes)


@pytest.mark.parametrize(
    ("observed", "state", "next_step", "steps"),
    [
        (running("1", "2", "3"), "Ready", "", []),
        (running("1", "2", "4", absent_s=1), "Degraded", "another one gets an instance", []),
        (running("1", "2", "4", absent_s=REPLACEMENT_DELAY_S), "Degraded", "", ["delete db-pg-3"]),
        (running("1", "2", absent_s=9999), "Degraded", "or add one", []),
        (running("1", "2", "3", absent_s=1), "Degraded", "it is replaced", []),
        (running("1", "2", "3", absent_s=9999), "Degraded", "", ["delete db-pg-3"]),
        (replace(running("1", "4", absent_s=9999), streaming=[]), "Unavailable", "two", []),
    ],
)
def test_a_standby_is_replaced_only_while_two_others_have_the_data_and_there_is_room(
    observed: ObservedDatabase, state: str, next_step: str, steps: list[str]
) -> None:
    plan = plan_database(observed)
    assert plan.status is not None
    assert (plan.status.state, steps_of(plan)) == (state, steps)
    assert next_step in plan.status.next_step


def test_a_backup_leaves_out_standbys_but_never_the_whole_database() -> None:
    def states(*names: str) -> list[str]:
        claims: Any = [claim(name, is_bound=False) for name in names]
        return [volume.state for volume in plan_backup(claims, {}, []).volumes.values()]

    assert states("db-pg-1", "db-pg-2") == ["Empty", "Excluded"]
    assert states("db-pg-2", "db-pg-3") == ["Failed", "Failed"]


def test_a_released_claim_is_labelled_again_after_a_failover() -> None:
    """The next Cluster started from the former primary, without the commits of its successor."""
    observed = running("1", "2", "3")
    assert observed.cluster is not None
    observed.cluster["metadata"]["deletionTimestamp"] = "2027-01-01T00:00:00Z"
    observed.cluster["status"]["currentPrimary"] = "db-pg-2"
    for released in observed.claims:
        released["metadata"]["labels"]["role"] = released["metadata"]["labels"][ROLE_LABEL]
    steps = plan_database(observed).steps
    roles = {name_of(step.obj): step.metadata["labels"][ROLE_LABEL] for step in steps}
    assert roles == {"db-pg-1": "replica", "db-pg-2": "primary"}


def test_the_cluster_outlives_a_deletion_of_its_deployment_in_the_foreground() -> None:
    """The garbage collector passed that on to the Cluster, and from there to all claims."""
    observed = replace(without_cluster(claim("db-pg-1")), namespace_uid="of-shop")
    (start,) = plan_database(observed).steps
    assert [owner["uid"] for owner in start.obj["metadata"]["ownerReferences"]] == [
        "of-db",
        "of-shop",
    ]


def test_an_older_operator_of_the_user_is_named_as_the_cause() -> None:
    objects = {name_of(obj): obj for obj in read_addon("postgres")}
    require_recent_operator(definition := objects["clusters.postgresql.cnpg.io"])
    older = deepcopy(definition)
    schema = older["spec"]["versions"][0]["schema"]["openAPIV3Schema"]
    del schema["properties"]["spec"]["properties"]["primaryLease"]
    with pytest.raises(Invalid, match=r"1\.30 or later"):
        require_recent_operator(older)
