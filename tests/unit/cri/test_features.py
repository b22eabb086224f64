"""The features of a runtime follow from its version and its status."""

from __future__ import annotations

import json

import pytest

from decube.cri.features import RuntimeFeatures, parse_features
from decube.cri.messages import signal_name
from decube.pb.cri import runtime_pb2 as pb


def version(name: str, number: str) -> pb.VersionResponse:
    return pb.VersionResponse(runtime_name=name, runtime_version=number)


def test_each_handler_of_containerd_has_its_own_features() -> None:
    runtimes = {"runc": {"options": {"SystemdCgroup": True}}, "other": {"options": None}}
    config = {"containerd": {"defaultRuntimeName": "runc", "runtimes": runtimes}}
    default = pb.RuntimeHandler(features=pb.RuntimeHandlerFeatures(user_namespaces=True))
    status = pb.StatusResponse(info={"config": json.dumps(config)}, runtime_handlers=[default])
    found = parse_features(version("containerd", "v2.0.5"), status, None)
    assert found[""] == RuntimeFeatures(
        cgroup_driver="systemd", has_cdi=True, has_user_namespaces=True
    )
    assert found["other"] == RuntimeFeatures(cgroup_driver="cgroupfs", has_cdi=True)


@pytest.mark.parametrize(
    ("number", "config", "has_cdi"),
    [
        ("1.6.20", {}, False),
        ("1.7.24", {"enableCDI": False}, False),
        ("1.7.24", {"enableCDI": True}, True),
    ],
)
def test_cdi_needs_a_version_and_a_setting(number: str, config: object, *, has_cdi: bool) -> None:
    status = pb.StatusResponse(info={"config": json.dumps(config)})
    assert parse_features(version("containerd", number), status, None)[""].has_cdi is has_cdi


def test_other_runtimes_name_one_cgroup_driver_or_none() -> None:
    config = pb.RuntimeConfigResponse(linux=pb.LinuxRuntimeConfiguration(cgroup_driver=pb.SYSTEMD))
    found = parse_features(version("cri-o", "1.33.0"), pb.StatusResponse(), config)
    assert found == {
        "": RuntimeFeatures(cgroup_driver="systemd", has_cdi=True, has_image_mounts=True)
    }
    found = parse_features(version("other", "9.0.0"), pb.StatusResponse(), None)
    assert found == {"": RuntimeFeatures()}


@pytest.mark.parametrize(
    ("signal", "name"),
    [(0, ""), (pb.SIGNAL_SIGINT, "SIGINT"), (pb.SIGNAL_SIGRTMAXMINUS2, "SIGRTMAX-2"), (99, "")],
)
def test_signals_have_the_names_of_kubernetes(signal: int, name: str) -> None:
    assert signal_name(signal) == name
