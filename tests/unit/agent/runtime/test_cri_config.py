"""Each field of a pod spec reaches the runtime, or is rejected by name."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Any, cast

import pytest

from decube.agent.references import PodConfigError
from decube.agent.runtime.cri_config import (
    NodeConfig,
    ResolvedContainerEnvAndMounts,
    container_config,
    sandbox_config,
    verify_container_features_supported,
)
from decube.agent.runtime.dns import (
    host_dns_config,
    pod_dns_config,
    pod_etc_hosts_content,
    pod_hostname,
)
from decube.agent.runtime.environment import resolve_pod_field_ref, resolve_resource_field_ref
from decube.agent.runtime.security_context import verify_run_as_non_root
from decube.agent.volumes.sub_paths import volume_mount_sub_path
from decube.cri.messages import container_message
from decube.cri.types import DnsConfig, Mount
from decube.pb.cri import runtime_pb2 as pb

if TYPE_CHECKING:
    from decube.kube.api import Pod, VolumeMount

DOMAIN = "cluster.local"


def pod(container: dict[str, object] | None = None, **spec: object) -> Pod:
    main = {"name": "main", "image": "web:1", **(container or {})}
    metadata = {"namespace": "shop", "name": "web", "uid": "u"}
    return cast("Pod", {"metadata": metadata, "spec": {"containers": [main], **spec}})


def sent(target: Pod, image_user: str = "") -> Any:  # noqa: ANN401 - a message of the CRI
    inputs = ResolvedContainerEnvAndMounts({}, (), image_user=image_user)
    container = container_config(target, target["spec"]["containers"][0], None, inputs, 2**30)
    return container_message(
        sandbox_config(target, 0, NodeConfig(Path("/logs"), 2**30, ())), container
    ).linux


def test_the_runtime_relabels_only_the_mounts_that_need_it() -> None:
    mounts = (Mount(path="/a", source="/a", needs_relabel=True), Mount(path="/b", source="/b"))
    target, inputs = pod(), ResolvedContainerEnvAndMounts({}, mounts)
    container = container_config(target, target["spec"]["containers"][0], None, inputs, 2**30)
    sandbox = sandbox_config(target, 0, NodeConfig(Path("/logs"), 2**30, ()))
    sent_mounts = container_message(sandbox, container).mounts
    assert [mount.container_path for mount in sent_mounts if mount.selinux_relabel] == ["/a"]


def test_a_group_needs_no_user() -> None:
    target = pod(securityContext={"runAsGroup": 7})
    for user, number, name in (("", 0, ""), ("101", 101, ""), ("nginx", 0, "nginx")):
        result = sent(target, user).security_context
        assert result.run_as_group.value == 7
        assert (result.run_as_user.value, result.run_as_username) == (number, name)


def test_profiles_of_a_container_count_before_those_of_its_pod() -> None:
    own = {"appArmorProfile": {"type": "Localhost", "localhostProfile": "web"}}
    shared = {"appArmorProfile": {"type": "Unconfined"}, "seLinuxOptions": {"level": "s0"}}
    result = sent(pod({"securityContext": own}, securityContext=shared)).security_context
    assert (result.apparmor.localhost_ref, result.selinux_options.level) == ("web", "s0")
    assert not sent(pod()).security_context.HasField("apparmor")


@pytest.mark.parametrize(
    ("annotation", "own", "expected"),
    [
        ("localhost/web", None, (pb.SecurityProfile.Localhost, "web")),
        ("runtime/default", None, (pb.SecurityProfile.RuntimeDefault, "")),
        ("", None, (pb.SecurityProfile.Unconfined, "")),
        ("unconfined", "RuntimeDefault", (pb.SecurityProfile.RuntimeDefault, "")),
    ],
)
def test_app_armor_annotation_counts_between_the_fields_of_container_and_pod(
    annotation: str, own: str | None, expected: tuple[int, str]
) -> None:
    context = {"appArmorProfile": {"type": own}} if own else {}
    shared = {"appArmorProfile": {"type": "Unconfined"}}
    target = pod({"securityContext": context}, securityContext=shared)
    target["metadata"]["annotations"] = {
        "container.apparmor.security.beta.kubernetes.io/main": annotation
    }
    profile = sent(target).security_context.apparmor
    assert (profile.profile_type, profile.localhost_ref) == expected


def test_the_seccomp_profile_of_a_pod_is_not_for_its_sandbox() -> None:
    """The pause container ran in a busy loop if the profile denied `pause`."""
    profile = {"type": "Localhost", "localhostProfile": "own.json"}
    target = pod(securityContext={"seccompProfile": profile})
    assert sent(target).security_context.seccomp.localhost_ref.endswith("/own.json")
    sandbox = sandbox_config(target, 0, NodeConfig(Path("/logs"), 2**30, ()))
    assert sandbox.security.seccomp == "default"


def test_limits_are_those_of_the_pod_and_what_the_kernel_accepts() -> None:
    target = pod({"resources": {"limits": {"cpu": "1m"}}}, resources={"limits": {"memory": "1Mi"}})
    result = sent(target).resources
    assert (result.cpu_quota, result.memory_limit_in_bytes) == (1000, 2**20)


def test_a_missing_limit_is_what_the_node_has() -> None:
    """Programs got `GOMAXPROCS=0` and `GOMEMLIMIT=0`."""
    target = pod()
    main = target["spec"]["containers"][0]
    assert resolve_resource_field_ref(target, main, {"resource": "limits.cpu"}, {"cpu": "4"}) == "4"
    assert (
        resolve_resource_field_ref(target, main, {"resource": "requests.cpu"}, {"cpu": "4"}) == "0"
    )


def test_names_of_a_pod() -> None:
    full = "db-0.db.shop.svc.cluster.local"
    target = pod(hostname="db-0", subdomain="db")
    target["status"] = {"podIPs": [{"ip": "10.0.0.9"}]}
    assert pod_hostname(target, DOMAIN) == "db-0"
    assert f"10.0.0.9\t{full}\tdb-0\n" in pod_etc_hosts_content(target, "cluster.local")
    assert (
        pod_hostname(pod(hostname="db-0", subdomain="db", setHostnameAsFQDN=True), DOMAIN) == full
    )
    assert pod_hostname(pod(hostnameOverride="a.example"), DOMAIN) == "a.example"
    aliases = [{"ip": "10.0.0.1", "hostnames": ["one"]}]
    assert pod_etc_hosts_content(
        pod(hostNetwork=True, hostAliases=aliases), "cluster.local"
    ).endswith("\n\n# Entries added by HostAliases.\n10.0.0.1\tone\n")


def test_the_hosts_file_begins_with_the_kubelets_header() -> None:
    own = pod_etc_hosts_content(pod(), DOMAIN)
    assert own.startswith("# Kubernetes-managed hosts file.\n127.0.0.1\tlocalhost\n")
    of_host = Path("/etc/hosts").read_text("utf-8", "replace")
    shared = pod_etc_hosts_content(pod(hostNetwork=True), DOMAIN)
    assert shared.startswith(f"# Kubernetes-managed hosts file (host network).\n{of_host}")


def test_pods_inherit_the_search_domains_of_the_host_within_limits() -> None:
    host = DnsConfig(servers=("10.0.0.2",), searches=("lan", DOMAIN))
    own = {"searches": [f"d{number}" for number in range(32)], "nameservers": list("abc")}
    result = pod_dns_config(pod(dnsConfig=own), ("10.96.0.10",), DOMAIN, host)
    assert result.searches[:5] == (f"shop.svc.{DOMAIN}", f"svc.{DOMAIN}", DOMAIN, "lan", "d0")
    assert (len(result.searches), result.servers) == (32, ("10.96.0.10", "a", "b"))
    assert not pod_dns_config(pod(dnsPolicy="None"), ("10.96.0.10",), DOMAIN, host).searches


def test_options_for_names_replace_the_usual_ones() -> None:
    own = {"options": [{"name": "ndots", "value": "2"}, {"name": "edns0"}]}
    assert pod_dns_config(pod(dnsConfig=own), ("10.96.0.10",), DOMAIN).options == (
        "ndots:2",
        "edns0",
    )
    result = pod_dns_config(pod(dnsConfig=own, dnsPolicy="Default"), ("10.96.0.10",), DOMAIN)
    assert result.servers == host_dns_config().servers


def test_pods_ask_the_servers_of_systemd_themselves(tmp_path: Path) -> None:
    usual, real = tmp_path / "usual", tmp_path / "real"
    usual.write_text("nameserver 127.0.0.53\n")
    real.write_text("# comment\nnameserver 10.0.0.2 ; office\nsearch . a.example. b.example\n")
    result = host_dns_config(usual, real)
    assert (result.servers, result.searches) == (("10.0.0.2",), ("a.example", "b.example"))


def test_unsupported_settings_are_named() -> None:
    target = pod({"restartPolicyRules": [{"action": "Reboot"}]})
    with pytest.raises(PodConfigError, match="action Reboot"):
        verify_container_features_supported(target["spec"]["containers"][0])


def test_only_a_number_shows_that_a_user_is_not_root() -> None:
    target = pod(securityContext={"runAsNonRoot": True})
    main = target["spec"]["containers"][0]
    verify_run_as_non_root(target, main, "101")
    for user in ("", "0", "root", "admin", "4294967296"):
        with pytest.raises(PodConfigError, match="container has runAsNonRoot and image"):
            verify_run_as_non_root(target, main, user)


def test_a_part_of_a_volume_needs_its_variables_and_stays_inside() -> None:
    mount: VolumeMount = {"subPathExpr": "logs/$(POD)"}
    assert volume_mount_sub_path(mount, {"POD": "web"}) == "logs/web"
    with pytest.raises(PodConfigError, match="no value"):
        volume_mount_sub_path(mount, {"POD": ""})
    with pytest.raises(PodConfigError, match="leads out"):
        volume_mount_sub_path(mount, {"POD": "../.."})


def test_a_container_has_the_annotations_that_monitoring_agents_read() -> None:
    target = pod({"ports": [{"containerPort": 80}]})
    inputs = ResolvedContainerEnvAndMounts({}, ())
    config = container_config(target, target["spec"]["containers"][0], None, inputs, 2**30)
    assert config.annotations.items() >= {
        ("io.kubernetes.container.restartCount", "0"),
        ("io.kubernetes.container.ports", '[{"containerPort":80}]'),
        ("io.kubernetes.container.terminationMessagePath", "/dev/termination-log"),
    }


def test_the_downward_api_escapes_control_characters() -> None:
    """A carriage return split the line of an annotation."""
    target = pod()
    target["metadata"]["annotations"] = {"a": '"é"\t\\\r\n'}
    assert resolve_pod_field_ref(target, "metadata.annotations") == r'a="\"é\"\t\\\r\n"'


def test_a_privileged_ephemeral_container_makes_the_sandbox_privileged() -> None:
    """Containerd rejected the container of `kubectl debug --profile=sysadmin`."""
    target = pod(ephemeralContainers=[{"name": "debug", "securityContext": {"privileged": True}}])
    assert sandbox_config(target, 0, NodeConfig(Path("/logs"), 2**30, ())).security.is_privileged


def test_sysctls_reach_the_runtime_with_dots() -> None:
    """Containerd's default for the name with dots replaced the pod's value."""
    sysctls = [{"name": "net/ipv4/ip_unprivileged_port_start", "value": "77"}]
    target = pod(securityContext={"sysctls": sysctls})
    config = sandbox_config(target, 0, NodeConfig(Path("/logs"), 2**30, ()))
    assert config.sysctls == {"net.ipv4.ip_unprivileged_port_start": "77"}


def test_a_limit_of_zero_is_no_limit_in_the_downward_api() -> None:
    """A variable such as `GOMEMLIMIT` was 0 instead of the node's memory."""
    target = pod({"resources": {"limits": {"memory": "0"}}})
    main, allocatable = target["spec"]["containers"][0], {"memory": "1Ki"}
    value = resolve_resource_field_ref(target, main, {"resource": "limits.memory"}, allocatable)
    assert value == "1024"


def test_a_host_name_that_the_kernel_rejects_is_named() -> None:
    """The event had only runc's `sethostname: invalid argument`."""
    target = pod(hostname="a" * 50, subdomain="db", setHostnameAsFQDN=True)
    with pytest.raises(PodConfigError, match=r"FQDN a+\.db\.shop\.svc\.cluster\.local is too long"):
        pod_hostname(target, DOMAIN)
