"""The stand-in for kube-apiserver reads its flags, and names those that have no effect."""

from __future__ import annotations

import pytest

from decube.daemon.envtest.api_server_flags import read_api_server_flags
from decube.daemon.envtest.flags import Flags
from decube.kit.errors import Invalid


def test_flags_can_be_repeated_and_have_their_value_in_the_next_argument() -> None:
    flags = Flags(
        [
            *("--disable-admission-plugins=ServiceAccount", ""),
            *("--disable-admission-plugins", "Priority,PodSecurity"),
            *("--anonymous-auth=false", "--anonymous-auth"),
            *("--cert-dir", "/certificates"),
        ]
    )
    read = read_api_server_flags(flags)
    assert read.disabled_plugins == {"ServiceAccount", "Priority", "PodSecurity"}
    assert read.anonymous_auth
    assert read.tls_cert_file == "/certificates/apiserver.crt"
    assert flags.warnings() == []


@pytest.mark.parametrize(
    ("argument", "ignored"),
    [
        ("--feature-gates=A=true", "--feature-gates=A=true"),
        ("--allow-privileged=false", "--allow-privileged=false"),
        ("--enable-admission-plugins=Priority,AlwaysDeny", "--enable-admission-plugins=AlwaysDeny"),
        ("--service-account-key-file=own,other", "--service-account-key-file=other"),
    ],
)
def test_what_has_no_effect_gets_a_warning(argument: str, ignored: str) -> None:
    flags = Flags([argument])
    read_api_server_flags(flags)
    assert flags.warnings() == [f"{ignored} has no effect"]


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("serve", "is not a flag"),
        ("--authorization-mode=RBAC,Webhook", "Webhook is not supported"),
        ("--anonymous-auth=maybe", "neither true nor false"),
        ("--service-cluster-ip-range=10.0.0.0/99", "is not a network"),
        ("--enable-admission-plugins=Priority --disable-admission-plugins=Priority", "overlapped"),
    ],
)
def test_invalid_flags_are_rejected(arguments: str, message: str) -> None:
    with pytest.raises(Invalid, match=message):
        read_api_server_flags(Flags(arguments.split()))
