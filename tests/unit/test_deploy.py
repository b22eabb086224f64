"""The files of `deploy/` use settings, commands and ports that exist.

`tests/integration/daemon` runs them: test_deployment.py and test_monitoring.py.
"""

from __future__ import annotations

import re
import shlex
from pathlib import Path
from typing import TYPE_CHECKING, Any

import yaml
from tests.support.processes.systemd_unit import unit_settings

from decube.cli.command_list import app
from decube.config.load import load
from decube.etcd_clusters.configuration.file import read_cluster_file
from decube.etcd_clusters.configuration.translation import keys_without_effect
from decube.kit.exit_codes import ExitCode

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.config.settings import Settings

ROOT = Path(__file__).resolve().parents[2]
DEPLOY = ROOT / "deploy"
UNIT = DEPLOY / "systemd" / "decube.service"
CLUSTER_UNIT = DEPLOY / "systemd" / "decube-cluster.service"
PORTS = {2379, 2380, 8080, 9090}
GOSSIP_PORT = 7980
SECRET = {"DECUBE_REPLICATION_TOKEN": "a secret"}


def instructions() -> list[tuple[str, str]]:
    """Return the Dockerfile's instructions with their arguments."""
    text = re.sub(r"\\\n", " ", (DEPLOY / "Dockerfile").read_text())
    lines = [line for line in text.splitlines() if line and not line.startswith("#")]
    return [(word, rest.strip()) for word, _, rest in (line.partition(" ") for line in lines)]


def image_environment() -> dict[str, str]:
    pairs = [pair for word, rest in instructions() if word == "ENV" for pair in shlex.split(rest)]
    return dict(pair.split("=", 1) for pair in pairs)


def image_health_check() -> list[str]:
    check = dict(instructions())["HEALTHCHECK"]
    return list(yaml.safe_load(check[check.index("[") :]))


def compose() -> dict[str, Any]:
    return dict(yaml.safe_load((DEPLOY / "compose.yaml").read_text()))


def manifests() -> Iterator[dict[str, Any]]:
    yield from yaml.safe_load_all((DEPLOY / "kubernetes" / "decube.yaml").read_text())


def check_environment(environment: dict[str, str]) -> None:
    """Load an environment. Each key must have an effect."""
    given = {name: value for name, value in environment.items() if name.startswith("DECUBE_")}
    assert load(environment=given).ineffective_keys() == []


def check_command(arguments: list[str]) -> None:
    """Parse a command line of `decube`, which must be valid."""
    app.parse_args(arguments, exit_on_error=False, print_error=False)


def test_the_unit_has_a_valid_command_and_settings() -> None:
    (command,) = unit_settings(UNIT)["ExecStart"]
    program, *arguments = shlex.split(command)
    assert program == "/opt/decube/bin/decube"
    check_command(arguments)
    assert "--config" in arguments
    loaded = load(file=DEPLOY / "config" / "config.yaml")
    assert loaded.ineffective_keys() == []
    directories = {loaded.settings.node.data_dir, str(Path(loaded.settings.logging.output).parent)}
    state, logs = unit_settings(UNIT)["StateDirectory"][0], unit_settings(UNIT)["LogsDirectory"][0]
    assert directories == {f"/var/lib/{state}", f"/var/log/{logs}"}


def test_the_unit_waits_for_the_shutdown_and_knows_the_exit_codes() -> None:
    unit = unit_settings(UNIT)
    assert unit["Type"] == ["notify"]
    stop_s = int(unit["TimeoutStopSec"][0].removesuffix("s"))
    assert stop_s > load().settings.node.shutdown_timeout.seconds
    for code in unit["RestartPreventExitStatus"][0].split():
        page = (ROOT / "docs/reference/exit-codes.md").read_text()
        assert f"| {code} |" in page
    assert str(int(ExitCode.STORE_UNREACHABLE)) not in unit["RestartPreventExitStatus"][0].split()


def test_the_unit_of_a_manager_has_a_valid_command_and_file() -> None:
    unit = unit_settings(CLUSTER_UNIT)
    program, *arguments = shlex.split(unit["ExecStart"][0])
    assert program == "/opt/decube/bin/decube"
    check_command(arguments)
    file = read_cluster_file((DEPLOY / "config" / "cluster.yaml").read_text(), "cluster.yaml")
    assert file.data_dir == f"/var/lib/{unit['StateDirectory'][0]}"
    assert file.required_cluster_size == len(file.discovery.initial_peers)
    assert keys_without_effect(file) == []


def test_the_image_has_valid_settings_commands_and_ports() -> None:
    found = instructions()
    check_environment(image_environment())
    words = dict(found)
    exposed = {port.partition("/")[0] for port in words["EXPOSE"].split()}
    assert {int(port) for port in exposed} == {*PORTS, GOSSIP_PORT}
    assert words["USER"] == "1000:1000"
    assert words["VOLUME"] == image_environment()["DECUBE_NODE_DATA_DIR"]
    check_command(yaml.safe_load(words["CMD"]))
    program, *arguments = image_health_check()
    assert program == "decube"
    check_command(arguments)


def test_the_image_is_built_from_existing_files() -> None:
    stages: list[str] = []
    ignored = (DEPLOY / "Dockerfile.dockerignore").read_text().splitlines()
    for word, rest in instructions():
        assert word.isupper(), word
        if word == "FROM":
            image, *named = rest.split(" AS ")
            stages += named
            assert ":" in image, f"{image} is not pinned to a version"
        elif word == "COPY" and rest.startswith("--from="):
            assert rest.partition("=")[2].split()[0] in stages
        elif word == "COPY":
            for source in rest.split()[:-1]:
                assert any(ROOT.glob(source)), source
                assert f"!{source}" in ignored, f"{source} does not reach the build"
    targets = re.findall(r"^([a-z-]+):", (ROOT / "Makefile").read_text(), re.MULTILINE)
    made = [rest.split()[1] for word, rest in instructions() if rest.startswith("make ")]
    assert made == ["wheel"]
    assert set(made) <= set(targets)


def test_the_servers_of_the_compose_file_replicate_to_each_other() -> None:
    services = compose()["services"]
    roles = []
    for name, service in services.items():
        environment = {**service["environment"], **SECRET}
        check_environment({**image_environment(), **environment})
        roles.append(environment["DECUBE_REPLICATION_ROLE"])
        peers = {
            peer.partition(":")[0] for peer in environment["DECUBE_NODE_PEER_ADDRESSES"].split(",")
        }
        assert peers == services.keys() - {name}
        assert environment["DECUBE_NODE_ADVERTISE_HOST"] == name
        kind, *command = service["healthcheck"]["test"]
        assert (kind, command) == ("CMD", image_health_check())
        (volume,) = service["volumes"]
        assert volume.partition(":")[0] in compose()["volumes"]
        assert volume.partition(":")[2] == image_environment()["DECUBE_NODE_DATA_DIR"]
        assert {int(port.rpartition(":")[2]) for port in service["ports"]} == PORTS
        build = (DEPLOY / service["build"]["context"]).resolve()
        assert (build / service["build"]["dockerfile"]).is_file()
    assert sorted(roles) == ["primary", "standby", "standby"]
    published = [port.split(":")[1] for service in services.values() for port in service["ports"]]
    assert len(published) == len(set(published))


def test_the_file_for_three_machines_is_complete() -> None:
    secret = {"DECUBE_CLUSTER_SECRET": "the same on all machines"}
    loaded = load(file=DEPLOY / "config" / "three-machines.yaml", environment=secret)
    assert loaded.ineffective_keys() == []
    assert loaded.settings.store.backend == "cluster"
    assert len(loaded.settings.node.peer_addresses) == 3


def test_the_nodes_of_the_cluster_have_the_same_settings() -> None:
    cluster = yaml.safe_load((DEPLOY / "compose-cluster.yaml").read_text())
    (environment,) = {
        tuple(service["environment"].items()) for service in cluster["services"].values()
    }
    settings = clustered({**dict(environment), "DECUBE_CLUSTER_SECRET": "a secret"})
    hosts = [peer.host for peer in settings.node.peer_addresses]
    assert hosts == [service["hostname"] for service in cluster["services"].values()]
    published = []
    for name, service in cluster["services"].items():
        assert service["hostname"] == name
        assert service["healthcheck"]["test"][1:] == image_health_check()
        (volume,) = service["volumes"]
        assert volume.partition(":")[0] in cluster["volumes"]
        published += [port.split(":")[1] for port in service["ports"]]
    assert len(published) == len(set(published))


def test_the_pods_of_the_cluster_find_each_other() -> None:
    service, stateful = yaml.safe_load_all(
        (DEPLOY / "kubernetes" / "decube-cluster.yaml").read_text()
    )
    (container,) = stateful["spec"]["template"]["spec"]["containers"]
    settings = clustered({item["name"]: item.get("value", "set") for item in container["env"]})
    name, domain = stateful["metadata"]["name"], service["metadata"]["name"]
    assert [peer.host for peer in settings.node.peer_addresses] == [
        f"{name}-{number}.{domain}" for number in range(stateful["spec"]["replicas"])
    ]
    assert stateful["spec"]["serviceName"] == domain
    assert service["spec"]["publishNotReadyAddresses"]
    ports = {port["containerPort"] for port in container["ports"]}
    assert ports == {*PORTS, GOSSIP_PORT}
    assert {port["port"] for port in service["spec"]["ports"]} == ports


def clustered(environment: dict[str, str]) -> Settings:
    """Load the settings of a node of a cluster. Each key must have an effect."""
    given = {**image_environment(), **environment}
    loaded = load(environment={k: v for k, v in given.items() if k.startswith("DECUBE_")})
    assert loaded.ineffective_keys() == []
    assert loaded.settings.store.backend == "cluster"
    return loaded.settings


def test_the_manifests_have_valid_settings_and_ports() -> None:
    service, stateful = manifests()
    (container,) = stateful["spec"]["template"]["spec"]["containers"]
    environment = {item["name"]: item.get("value", "set") for item in container["env"]}
    check_environment(
        {**image_environment(), **environment, "DECUBE_NODE_ADVERTISE_HOST": "decube-0.decube"}
    )
    ports = {port["name"]: port["containerPort"] for port in container["ports"]}
    assert set(ports.values()) == PORTS - {2380}
    assert {port["targetPort"] for port in service["spec"]["ports"]} == ports.keys()
    for probe in ("startupProbe", "readinessProbe", "livenessProbe"):
        assert container[probe]["exec"]["command"] == image_health_check()
    labels = stateful["spec"]["template"]["metadata"]["labels"]
    assert stateful["spec"]["selector"]["matchLabels"] == labels == service["spec"]["selector"]
    mounts = {mount["name"]: mount["mountPath"] for mount in container["volumeMounts"]}
    assert mounts["data"] == image_environment()["DECUBE_NODE_DATA_DIR"]
