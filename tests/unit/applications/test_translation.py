"""The translation of resolved Compose projects."""

from __future__ import annotations

from base64 import b64decode
from pathlib import Path
from typing import Any
from unittest.mock import ANY

import pytest

from decube.applications.compose.files import read_local_paths
from decube.applications.compose.inputs import Inputs
from decube.applications.compose.options import read_options
from decube.applications.compose.project import Findings, Project
from decube.applications.compose.translation import translate
from decube.applications.names import reference_of
from decube.applications.rollout import objects_to_restore
from decube.kit.errors import Invalid

Json = dict[str, Any]
DATA = {"type": "volume", "source": "data", "target": "/data"}


def run(
    services: Json, directory: Path = Path("/absent"), claims: Json | None = None, **top: object
) -> tuple[Json, str]:
    """Return the objects by reference, and the warnings."""
    services = {name: {"image": "app", **service} for name, service in services.items()}
    project = Project({"name": "shop", "services": services, **top}, directory)
    inputs = Inputs(project, read_options(project), read_local_paths(project), {}, salt="s")
    objects = translate(inputs._replace(stored_claims=claims), findings := Findings())
    return {reference_of(obj): obj for obj in objects}, "\n".join(findings.warnings)


def pod_of(workload: Json) -> Json:
    return dict(workload["spec"]["template"]["spec"])


def port(target: int, published: int | str = "", **fields: str) -> Json:
    return {"target": target, "published": str(published), **fields}


def bind(source: Path, **fields: object) -> Json:
    return {"volumes": [{"type": "bind", "source": str(source), "target": "/x", **fields}]}


@pytest.mark.parametrize(
    ("service", "message"),
    [
        ({"future": 1}, "services.web.future: this version"),
        ({"deploy": {"resources": {"limits": {"future": 1}}}}, "deploy.resources.limits.future"),
        ({"devices": [{"source": "nvidia.com/gpu=all"}]}, "services.web.devices"),
        (bind(Path("/elsewhere/docker.sock")), "cannot mount /elsewhere/docker.sock"),
        ({"network_mode": "service:db"}, "services.web.network_mode"),
        ({"volumes": [DATA], "deploy": {"mode": "global"}}, "deploy.mode: a volume is on one"),
        ({"platform": "windows/amd64"}, "services.web.platform"),
    ],
)
def test_what_cannot_work_is_an_error_with_its_key(service: Json, message: str) -> None:
    with pytest.raises(Invalid, match=message):
        run({"web": service})


def test_a_key_without_effect_is_a_warning() -> None:
    _, warnings = run({"web": {"networks": {"back": {"ipv4_address": "10.0.0.2"}}}})
    assert warnings.startswith("services.web.networks.back.ipv4_address: has no effect")


def test_only_ports_for_all_addresses_become_public() -> None:
    ports = [port(80, 8080), port(81, 81, host_ip="127.0.0.1"), port(82)]
    objects, warnings = run({"web": {"ports": ports}, "db": {"expose": ["5432"]}})
    public = [obj for obj in objects.values() if obj["spec"].get("type")]
    assert [(p["port"], p["targetPort"]) for obj in public for p in obj["spec"]["ports"]] == [
        (8080, 80)
    ]
    assert objects["service/web"]["spec"]["clusterIP"] == "None"
    assert "clusterIP" not in objects["service/db"]["spec"]
    assert warnings.count("stays private") == 2


def test_a_port_for_one_address_of_a_network_is_an_error() -> None:
    """It stayed private, so the machines of that network did not reach the service."""
    with pytest.raises(Invalid, match=r"services.web.ports\[0\]: .* only on 192.0.2.7"):
        run({"web": {"ports": [port(80, 8000, host_ip="192.0.2.7")]}})


@pytest.mark.parametrize(
    ("host", "issuer"), [("shop.example.com", "acme"), ("shop.internal", "cluster-ca")]
)
def test_a_domain_replaces_the_published_port(host: str, issuer: str) -> None:
    services = {"web": {"ports": [port(8000, 80)]}, "db": {"ports": [port(5432, 5432)]}}
    objects, _ = run(services, **{"x-decube": {"domains": [host]}})  # type: ignore[arg-type]
    ingress = objects[f"ingress/{host}"]
    assert ingress["metadata"]["annotations"] == {"decube.io/certificate": issuer}
    assert ingress["spec"]["tls"] == [{"hosts": [host], "secretName": f"{host}-tls"}]
    assert pod_of(objects["deployment/web"])["containers"][0]["ports"][0]["containerPort"] == 8000
    assert "service/web-published" not in objects


def test_a_domain_never_infers_a_private_port() -> None:
    options: Json = {"x-decube": {"domains": ["shop.example.com"]}}
    with pytest.raises(Invalid, match="write SERVICE:PORT=shop"):
        run({"admin": {"ports": [port(80, 80, host_ip="127.0.0.1")]}}, **options)


def test_commands_and_variables_reach_the_container_unchanged() -> None:
    web = {"entrypoint": ["sh"], "command": ["$(A) $$ $B"], "environment": {"A": "$(B)", "C": None}}
    objects, _ = run({"web": web})
    pod = pod_of(objects["deployment/web"])
    container = pod["containers"][0]
    assert (container["command"], container["args"]) == (["sh"], ["$$(A) $$$ $B"])
    data = objects["secret/" + container["envFrom"][0]["secretRef"]["name"]]["data"]
    assert {name: b64decode(value) for name, value in data.items()} == {"A": b"$(B)"}
    assert pod["enableServiceLinks"] is False


def test_services_with_a_volume_stop_first_and_share_a_node() -> None:
    objects, _ = run({"a": {"volumes": [DATA]}, "b": {"volumes": [DATA]}, "c": {}})
    assert objects["deployment/a"]["spec"]["strategy"] == {"type": "Recreate"}
    first, second = (pod_of(objects[f"deployment/{name}"])["affinity"] for name in "ab")
    assert first["podAffinity"] == second["podAffinity"]
    assert first["podAntiAffinity"] != second["podAntiAffinity"]
    assert objects["deployment/c"]["spec"]["strategy"]["rollingUpdate"]["maxUnavailable"] == 0


def test_a_changed_file_changes_only_its_service_and_those_that_restart(tmp_path: Path) -> None:
    file = tmp_path / "settings"
    services = {
        "a": bind(file),
        "b": {"depends_on": {"a": {"restart": True}}},
        "c": {"depends_on": {"a": {"condition": "service_started"}}},
    }
    file.write_text("one")
    before, _ = run(services, tmp_path)
    file.write_text("two")
    after, _ = run(services, tmp_path)
    changed = [name for name in before if name in after and before[name] != after[name]]
    assert changed == ["deployment/a", "deployment/b"]


def test_a_link_does_not_upload_a_file_from_elsewhere(tmp_path: Path) -> None:
    (tmp_path / "site").mkdir()
    (tmp_path / "private").write_text("key")
    (tmp_path / "site/link").symlink_to(tmp_path / "private")
    with pytest.raises(Invalid, match="link is not a file of this directory"):
        run({"web": bind(tmp_path / "site")}, tmp_path)


def test_an_empty_directory_becomes_a_volume_and_a_large_file_an_error(tmp_path: Path) -> None:
    objects, _ = run({"db": bind(tmp_path / "pg")}, tmp_path)
    assert "persistentvolumeclaim/bind-pg" in objects
    (tmp_path / "dump").write_bytes(bytes(1_000_001))
    with pytest.raises(Invalid, match="dump is larger than 1 MB"):
        run({"db": bind(tmp_path / "dump")}, tmp_path)


def test_a_user_that_was_not_looked_up_is_never_root() -> None:
    objects, _ = run({"db": {"user": "postgres:20"}})
    context = pod_of(objects["deployment/db"])["containers"][0]["securityContext"]
    assert context == {"runAsGroup": 20, "runAsNonRoot": True, "seccompProfile": ANY}


def test_directories_of_the_kernel_are_those_of_the_node() -> None:
    pod = pod_of(run({"exporter": bind(Path("/proc"), read_only=True)})[0]["deployment/exporter"])
    assert pod["volumes"][0]["hostPath"] == {"path": "/proc"}
    assert pod["containers"][0]["volumeMounts"][0]["readOnly"] is True


def test_two_services_cannot_share_a_name() -> None:
    with pytest.raises(Invalid, match="need the name deployment/my-db"):
        run({"my_db": {"command": ["a"]}, "my-db": {}})


@pytest.mark.parametrize(
    ("first", "second"),
    [
        (bind(Path("/absent/db/data")), bind(Path("/absent/db-data"))),
        (bind(Path("/absent/数据")), bind(Path("/absent/日志"))),
        ({"volumes": [DATA]}, {"volumes": [DATA | {"source": "Data"}]}),
        ({"volumes": [DATA]}, {"volumes": [DATA | {"source": "named"}]}),
    ],
)
def test_different_volumes_never_share_a_claim(first: Json, second: Json) -> None:
    with pytest.raises(Invalid, match="would share the claim"):
        run({"a": first, "b": second}, volumes={"data": {}, "Data": {}, "named": {"name": "data"}})


@pytest.mark.parametrize(
    ("names", "host_ip", "is_public"),
    [
        (["internal"], "", False),
        (["internal"], "::", False),
        (["internal", "open"], "", True),
        (["loopback"], "", False),
        (["loopback"], "::", True),
    ],
)
def test_a_network_can_keep_ports_private(
    names: list[str], host_ip: str, *, is_public: bool
) -> None:
    loopback = {"driver_opts": {"com.docker.network.bridge.host_binding_ipv4": "127.0.0.1"}}
    networks = {"internal": {"internal": True}, "open": {}, "loopback": loopback}
    db = {"ports": [port(5432, 5432, host_ip=host_ip)], "networks": dict.fromkeys(names)}
    objects, warnings = run({"db": db}, networks=networks)
    assert ("service/db-published" in objects) == is_public
    assert ("stays private" in warnings) != is_public


def test_an_entrypoint_that_cannot_be_removed_is_a_warning() -> None:
    assert "services.web.entrypoint" in run({"web": {"entrypoint": []}})[1]
    assert not run({"web": {"entrypoint": [], "command": ["serve"]}})[1]


@pytest.mark.parametrize("size_bytes", [1, 1_000_001])
def test_local_files_do_not_displace_a_volume(tmp_path: Path, size_bytes: int) -> None:
    """A local `docker compose up` fills the directory, and the cluster's data must stay mounted."""
    (data := tmp_path / "data").mkdir()
    (data / "app.sqlite").write_bytes(bytes(size_bytes))
    build = {"build": {"context": str(tmp_path)}}
    writer, reader = bind(data) | build, bind(data, read_only=True) | build
    claim = "persistentvolumeclaim/bind-data"
    objects, warnings = run({"a": writer, "b": reader}, tmp_path, {"bind-data": "shop"})
    for name in "ab":
        (volume,) = pod_of(objects[f"deployment/{name}"])["volumes"]
        assert volume["persistentVolumeClaim"] == {"claimName": "bind-data"}
    assert claim in objects
    assert "./data stays the volume bind-data" in warnings
    if size_bytes == 1:
        assert claim not in run({"b": reader}, tmp_path, {"bind-data": "shop"})[0]
        assert claim not in run({"a": writer}, tmp_path, {"bind-data": "another"})[0]


def test_a_directory_that_only_git_keeps_is_a_volume(tmp_path: Path) -> None:
    (data := tmp_path / "data").mkdir()
    (data / ".gitkeep").touch()
    assert "persistentvolumeclaim/bind-data" in run({"db": bind(data)}, tmp_path)[0]


def test_a_missing_directory_can_be_read_only_if_another_service_writes_it(tmp_path: Path) -> None:
    reader = bind(tmp_path / "static", read_only=True)
    objects, _ = run({"app": bind(tmp_path / "static"), "proxy": reader}, tmp_path)
    assert "podAffinity" in pod_of(objects["deployment/proxy"])["affinity"]
    with pytest.raises(Invalid, match="static does not exist"):
        run({"proxy": reader}, tmp_path)


def test_an_external_volume_must_exist_before_the_old_pod_stops() -> None:
    services, volumes = {"db": {"volumes": [DATA]}}, {"data": {"external": True}}
    assert "deployment/db" in run(services, claims={"data": ""}, volumes=volumes)[0]
    with pytest.raises(Invalid, match=r"volumes\.data\.external: there is no claim data"):
        run(services, claims={}, volumes=volumes)


def test_only_a_stated_size_is_a_limit() -> None:
    services, claim = {"db": {"volumes": [DATA]}}, "persistentvolumeclaim/data"
    sized, _ = run(services, volumes={"data": {"x-decube": {"size": "1Gi"}}})
    assert sized[claim]["metadata"]["annotations"] == {"volumes.decube.io/kind": "sized"}
    assert "annotations" not in run(services)[0][claim]["metadata"]


def test_a_rollback_neither_shrinks_a_claim_nor_runs_a_job() -> None:
    services = {"db": {"volumes": [DATA]}, "seed": {"deploy": {"mode": "replicated-job"}}}
    old, _ = run(services)
    new, _ = run(services, volumes={"data": {"x-decube": {"size": "5Gi"}}})
    claim = "persistentvolumeclaim/data"
    restored = objects_to_restore(list(old.values()), {claim: new[claim]})
    assert new[claim] != old[claim]
    assert restored == [obj for obj in new.values() if obj["kind"] != "Job"]


def test_a_host_name_may_end_with_a_dot() -> None:
    objects, _ = run({"web": {"hostname": "mail.example.com."}})
    names = objects["service/web-address"]["metadata"]["annotations"]["decube.io/names"]
    assert "mail.example.com" in names.split(",")
    assert pod_of(objects["deployment/web"])["hostnameOverride"] == "mail.example.com"


@pytest.mark.parametrize(("ports", "is_probed"), [([], True), ([port(7, protocol="udp")], False)])
def test_a_port_beside_one_for_udp_need_not_be_open(ports: list[Json], *, is_probed: bool) -> None:
    """A VPN or a game that lists its port for both protocols never became ready."""
    objects, _ = run({"web": {"expose": ["7"], "ports": ports}})
    assert ("readinessProbe" in pod_of(objects["deployment/web"])["containers"][0]) is is_probed


FIXED = {"networks": {"back": {"ipv4_address": "172.20.0.2"}}}


@pytest.mark.parametrize(
    ("client", "network", "message"),
    [
        ({"environment": {"DNS": "172.20.0.2#53"}}, {}, "ipv4_address: services.web.environment"),
        ({"command": ["echo\n172.20.0.2"]}, {}, "ipv4_address: services.web.command relies on"),
        ({}, {"external": True}, "db.networks.back.ipv4_address: the cluster assigns"),
        ({}, {"driver": "macvlan"}, "networks.back.driver: db would get no address of your LAN"),
        (
            {"environment": {"TRUSTED": "172.20.0.0/24"}},
            {"ipam": {"config": [{"subnet": "172.20.0.0/24"}]}},
            "networks.back.ipam: services.web.environment relies on",
        ),
        ({"dns": ["192.168.1.1"]}, {}, "web.dns: names that only 192.168.1.1 knows"),
    ],
)
def test_an_address_that_would_lead_nowhere_is_an_error(
    client: Json, network: Json, message: str
) -> None:
    """It was only a warning, and the service was unreachable."""
    with pytest.raises(Invalid, match=message):
        run({"db": FIXED, "web": client}, networks={"back": network})


def test_a_fixed_address_that_nothing_uses_does_no_harm() -> None:
    servers = ["1.1.1.1", "1.0.0.1", "8.8.8.8", "8.8.4.4"]
    objects, _ = run({"db": FIXED, "web": {"command": ["172.20.0.20"], "dns": servers}})
    pod = pod_of(objects["deployment/web"])
    assert pod["dnsConfig"] == {"nameservers": servers[:2]}
