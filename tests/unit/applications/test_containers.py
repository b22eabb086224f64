"""The translation of the keys that confine a container, or decide how often it runs."""

from __future__ import annotations

import json
from typing import Any

import pytest
from tests.unit.applications.test_translation import Json, pod_of, port, run

from decube.agent.node_state.admission import check_kubelet_admission
from decube.agent.runtime.resources import pod_cgroup_resources
from decube.applications.compose.labels import OTHER_LABELS_ANNOTATION, labels_as_annotations
from decube.kit.errors import Invalid
from decube.kube.docker.pods import MAY_COMPLETE, ULIMITS, ulimits_of
from decube.kube.validation.formats import qualified_name_error


def template_of(service: Json, **others: Json) -> Json:
    return dict(run({"web": service, **others})[0]["deployment/web"]["spec"]["template"])


@pytest.mark.parametrize(
    ("service", "may_complete"),
    [
        ({}, True),
        ({"restart": "no"}, True),
        ({"restart": "on-failure:3", "expose": ["80"]}, True),
        ({"restart": "unless-stopped"}, False),
        ({"deploy": {"restart_policy": {"condition": "any"}}}, False),
        ({"ports": [port(80, 8000)]}, False),
    ],
)
def test_only_a_service_that_need_not_keep_running_may_complete(
    service: Json, *, may_complete: bool
) -> None:
    assert (MAY_COMPLETE in template_of(service)["metadata"]["annotations"]) == may_complete


def test_a_node_accepts_namespaced_sysctls_only_with_the_annotation() -> None:
    """The node rejected the specification's own example, and so did each further pod."""
    pod: Any = template_of({"sysctls": {"net.core.somaxconn": "1024"}})
    assert check_kubelet_admission(pod, [], None) is None
    assert check_kubelet_admission(pod | {"metadata": {}}, [], None)
    pod["spec"]["securityContext"]["sysctls"].append({"name": "vm.swappiness", "value": "1"})
    assert check_kubelet_admission(pod, [], None)


@pytest.mark.parametrize(
    "service",
    [
        {"sysctls": {"vm.max_map_count": "1"}},
        {"sysctls": {"net.core.rmem_max": "1"}},
        {"sysctls": {"net.core.somaxconn": "1"}, "network_mode": "host"},
        {"sysctls": {"kernel.shmmax": "1"}, "ipc": "host"},
    ],
)
def test_a_sysctl_of_the_machine_is_an_error_with_its_key(service: Json) -> None:
    with pytest.raises(Invalid, match=f"services.web.sysctls.{next(iter(service['sysctls']))}: "):
        run({"web": service})


@pytest.mark.parametrize(
    ("service", "profile"),
    [({}, "RuntimeDefault"), ({"security_opt": ["seccomp=unconfined"]}, "Unconfined")],
)
def test_system_calls_are_filtered_by_default(service: Json, profile: str) -> None:
    (container,) = pod_of(run({"web": service})[0]["deployment/web"])["containers"]
    assert container["securityContext"]["seccompProfile"] == {"type": profile}


@pytest.mark.parametrize(
    ("limit", "team", "pids"),
    [(100, "", 101), (-1, "", 0), (10**12, "", 2**22), (10**5, "a", 2**15)],
)
def test_pids_limit_cannot_exceed_that_of_a_team(limit: int, team: str, pids: int) -> None:
    pod: Any = template_of({"pids_limit": limit})
    pod["metadata"]["annotations"] |= {"decube.io/team": team} if team else {}
    assert pod_cgroup_resources(pod).pids == pids


@pytest.mark.parametrize(
    "name",
    ["a", "A.b/c_D", "tls.domains[0].main", "x" * 63, "x" * 64, "a b", "a/b/c", "é", "a\n", ""],
)
def test_a_label_is_free_text(name: str) -> None:
    annotations = labels_as_annotations({name: "1"}, ())
    if qualified_name_error(name.lower()):
        assert list(annotations) == [OTHER_LABELS_ANNOTATION]
        annotations = json.loads(annotations[OTHER_LABELS_ANNOTATION])
    assert annotations == {name: "1"}


def test_ulimits_reach_the_node_or_are_an_error() -> None:
    pod: Any = template_of({"ulimits": {"memlock": -1, "nofile": {"soft": 100, "hard": 200}}})
    assert ulimits_of(pod) == {"memlock": (-1, -1), "nofile": (100, 200)}
    # The runtime could no longer stop a pod that gave itself these.
    pod["metadata"]["annotations"][ULIMITS] = '{"nofile": [3, 3], "stack": [0, 0], "core": [0, 0]}'
    assert ulimits_of(pod) == {"core": (0, 0)}
    rejected = {"rtprio": 99, "nofile": -1, "stack": 100, "core": {"soft": 2, "hard": 1}}
    for name, limit in rejected.items():
        with pytest.raises(Invalid, match=f"services.web.ulimits.{name}: "):
            run({"web": {"ulimits": {name: limit}}})


def test_a_privileged_service_without_new_privileges_is_rejected_by_its_key() -> None:
    """The server rejected its Deployment, in the words of Kubernetes."""
    with pytest.raises(Invalid, match=r"services\.web\.security_opt: "):
        run({"web": {"privileged": True, "security_opt": ["no-new-privileges:true"]}})


def test_a_cpu_quota_is_a_limit() -> None:
    pod: Any = template_of({"cpu_quota": 25_000, "cpu_period": 50_000})
    assert pod["spec"]["containers"][0]["resources"]["limits"] == {"cpu": "500m"}
