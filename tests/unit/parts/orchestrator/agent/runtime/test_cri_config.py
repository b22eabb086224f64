"""Each setting of a pod reaches the runtime, or is refused by name."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from decube.containers.messages import container_message
from decube.parts.orchestrator.agent.references import NotConfigured
from decube.parts.orchestrator.agent.runtime.cri_config import (
    Facts,
    Materials,
    container_of,
    pod_of,
    refuse_root,
    refuse_unsupported,
)
from decube.parts.orchestrator.agent.runtime.dns import (
    hostname_of,
    hosts_file,
    machine_names,
    names_of,
)
from decube.parts.orchestrator.agent.runtime.environment import amount_of
from decube.parts.orchestrator.agent.volumes.sources import inside, part_of

Object = dict[str, Any]
DOMAIN = "cluster.local"


def pod(container: Object | None = None, **spec: object) -> Object:
    main = {"name": "main", "image": "web:1", **(container or {})}
    metadata = {"namespace": "shop", "name": "web", "uid": "u"}
    return {"metadata": metadata, "spec": {"containers": [main], **spec}}


def sent(item: Object, image_user: str = "") -> Any:  # noqa: ANN401 - a message of the CRI
    materials = Materials({}, (), image_user=image_user)
    container = container_of(item, item["spec"]["containers"][0], None, materials, 2**30)
    return container_message(pod_of(item, 0, Facts(Path("/logs"), 2**30, ())), container).linux


def test_a_group_needs_no_user() -> None:
    item = pod(securityContext={"runAsGroup": 7})
    for user, number, name in (("", 0, ""), ("101", 101, ""), ("nginx", 0, "nginx")):
        found = sent(item, user).security_context
        assert found.run_as_group.value == 7
        assert (found.run_as_user.value, found.run_as_username) == (number, name)


def test_profiles_of_a_container_count_before_those_of_its_pod() -> None:
    own = {"appArmorProfile": {"type": "Localhost", "localhostProfile": "web"}}
    shared = {"appArmorProfile": {"type": "Unconfined"}, "seLinuxOptions": {"level": "s0"}}
    found = sent(pod({"securityContext": own}, securityContext=shared)).security_context
    assert (found.apparmor.localhost_ref, found.selinux_options.level) == ("web", "s0")
    assert not sent(pod()).security_context.HasField("apparmor")


def test_limits_are_those_of_the_pod_and_what_the_kernel_accepts() -> None:
    item = pod({"resources": {"limits": {"cpu": "1m"}}}, resources={"limits": {"memory": "1Mi"}})
    found = sent(item).resources
    assert (found.cpu_quota, found.memory_limit_in_bytes) == (1000, 2**20)


def test_a_missing_limit_is_what_the_node_has() -> None:
    """Programs got `GOMAXPROCS=0` and `GOMEMLIMIT=0`."""
    item = pod()
    main = item["spec"]["containers"][0]
    assert amount_of(item, main, {"resource": "limits.cpu"}, {"cpu": "4"}) == "4"
    assert amount_of(item, main, {"resource": "requests.cpu"}, {"cpu": "4"}) == "0"


def test_names_of_a_pod() -> None:
    full = "db-0.db.shop.svc.cluster.local"
    item = pod(hostname="db-0", subdomain="db") | {"status": {"podIPs": [{"ip": "10.0.0.9"}]}}
    assert hostname_of(item, DOMAIN) == "db-0"
    assert f"10.0.0.9\t{full}\tdb-0\n" in hosts_file(item)
    assert hostname_of(pod(hostname="db-0", subdomain="db", setHostnameAsFQDN=True), DOMAIN) == full
    assert hostname_of(pod(hostnameOverride="a.example"), DOMAIN) == "a.example"
    aliases = [{"ip": "10.0.0.1", "hostnames": ["one"]}]
    assert hosts_file(pod(hostNetwork=True, hostAliases=aliases)).endswith("\n10.0.0.1\tone\n")


def test_options_for_names_replace_the_usual_ones() -> None:
    own = {"options": [{"name": "ndots", "value": "2"}, {"name": "edns0"}]}
    assert names_of(pod(dnsConfig=own), ("10.96.0.10",), DOMAIN).options == ("ndots:2", "edns0")
    found = names_of(pod(dnsConfig=own, dnsPolicy="Default"), ("10.96.0.10",), DOMAIN)
    assert found.servers == machine_names().servers


def test_pods_ask_the_servers_of_systemd_themselves(tmp_path: Path) -> None:
    usual, real = tmp_path / "usual", tmp_path / "real"
    usual.write_text("nameserver 127.0.0.53\n")
    real.write_text("# comment\nnameserver 10.0.0.2\nsearch a.example b.example\n")
    found = machine_names(usual, real)
    assert (found.servers, found.searches) == (("10.0.0.2",), ("a.example", "b.example"))


@pytest.mark.parametrize(
    ("item", "name"),
    [
        (pod(hostUsers=False), "hostUsers"),
        (pod(securityContext={"supplementalGroupsPolicy": "Strict"}), "supplementalGroupsPolicy"),
        (pod({"env": [{"name": "A", "valueFrom": {"fileKeyRef": {}}}]}), "fileKeyRef"),
        (pod({"volumeMounts": [{"recursiveReadOnly": "Enabled"}]}), "recursiveReadOnly"),
        (pod({"lifecycle": {"stopSignal": "SIGINT"}}), "stopSignal"),
        (pod({"restartPolicyRules": [{"action": "RestartAllContainers"}]}), "RestartAll"),
    ],
)
def test_unsupported_settings_are_named(item: Object, name: str) -> None:
    with pytest.raises(NotConfigured, match=name):
        refuse_unsupported(item, item["spec"]["containers"][0])


def test_only_a_number_shows_that_a_user_is_not_root() -> None:
    item = pod(securityContext={"runAsNonRoot": True})
    main = item["spec"]["containers"][0]
    refuse_root(item, main, "101")
    for user in ("", "0", "root", "admin"):
        with pytest.raises(NotConfigured, match="runAsNonRoot"):
            refuse_root(item, main, user)


def test_a_part_of_a_volume_needs_its_variables_and_stays_inside(tmp_path: Path) -> None:
    mount = {"subPathExpr": "logs/$(POD)"}
    assert part_of(mount, {"POD": "web"}) == "logs/web"
    with pytest.raises(NotConfigured, match="no value"):
        part_of(mount, {"POD": ""})
    (tmp_path / "out").symlink_to(tmp_path.parent)
    with pytest.raises(NotConfigured, match="leads out"):
        inside(tmp_path, "out/more")
