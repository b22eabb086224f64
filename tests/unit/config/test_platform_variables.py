"""Variables of Kubernetes and Docker are ignored; mistyped settings next to them are rejected."""

from __future__ import annotations

import pytest

from decube.config.keys import keys
from decube.config.load import ConfigError, load


def kubernetes(service: str) -> dict[str, str]:
    """Return the variables that the kubelet sets for a Service with the ports 8080 and 53/UDP."""
    name = service.upper().replace("-", "_")
    return {
        f"{name}_SERVICE_HOST": "10.0.0.1",
        f"{name}_SERVICE_PORT": "8080",
        f"{name}_SERVICE_PORT_REST": "8080",
        f"{name}_PORT": "tcp://10.0.0.1:8080",
        f"{name}_PORT_8080_TCP": "tcp://10.0.0.1:8080",
        f"{name}_PORT_8080_TCP_PROTO": "tcp",
        f"{name}_PORT_8080_TCP_PORT": "8080",
        f"{name}_PORT_8080_TCP_ADDR": "10.0.0.1",
        f"{name}_PORT_53_UDP": "udp://[fd00::1]:53",
        f"{name}_PORT_53_UDP_ADDR": "fd00::1",
    }


def docker_link(alias: str) -> dict[str, str]:
    """Return the variables of `docker run --link decube-1:ALIAS`."""
    name = alias.upper().replace("-", "_")
    port = f"{name}_PORT_2379_TCP"
    return {
        f"{name}_PORT": "tcp://172.17.0.2:2379",
        port: "tcp://172.17.0.2:2379",
        f"{port}_ADDR": "172.17.0.2",
        f"{port}_PORT": "2379",
        f"{port}_PROTO": "tcp",
        f"{port}_START": "tcp://172.17.0.2:2379",
        f"{port}_END": "tcp://172.17.0.2:2380",
        f"{port}_PORT_START": "2379",
        f"{port}_PORT_END": "2380",
        f"{name}_NAME": f"/web/{alias}",
        f"{name}_ENV_DECUBE_NODE_DATA_DIR": "/var/lib/decube",
    }


@pytest.mark.parametrize("name", ["decube", "decube-api", "decube-etcd", "decube-node-rest"])
def test_variables_of_services_and_links_are_ignored(name: str) -> None:
    """A Service whose name begins with `decube-` stopped every server in its namespace."""
    assert load(environment=kubernetes(name)) == load()
    linked = docker_link(name)
    assert load(environment=linked) == load()
    without_port = {key: value for key, value in linked.items() if "_PORT" not in key}
    assert load(environment=without_port) == load()


@pytest.mark.parametrize(
    "typed",
    [
        {"DECUBE_API_REST_PORT": "8080"},
        {"DECUBE_API_SERVICE_PORTS": "8080"},
        {"DECUBE_API_NAME": "decube"},
        {"DECUBE_ENV_LEVEL": "debug"},
    ],
)
def test_a_mistyped_setting_next_to_variables_of_the_platform_is_rejected(
    typed: dict[str, str],
) -> None:
    with pytest.raises(ConfigError, match="no such setting"):
        load(environment={**kubernetes("decube-api"), **typed})


def test_a_setting_next_to_a_link_is_still_read() -> None:
    loaded = load(environment={**docker_link("decube-etcd"), "DECUBE_ETCD_NAME": "member-1"})
    assert loaded.settings.etcd.name == "member-1"


def test_no_setting_has_a_name_that_kubernetes_uses() -> None:
    names = [key.variable for key in keys().values()]
    assert not [name for name in names if name.endswith(("_SERVICE_HOST", "_PORT"))]


def test_a_setting_that_looks_like_the_name_of_a_link_is_used() -> None:
    """It was ignored without a warning."""
    assert load(environment={"DECUBE_ETCD_NAME": "/rack-1/a"}).settings.etcd.name == "/rack-1/a"
