from __future__ import annotations

import msgspec
import pytest

from decube.etcd_clusters.discovery.discovery import open_discovery
from decube.etcd_clusters.discovery.settings import TYPES, DiscoverySettings, validate_settings
from decube.kit.errors import Invalid


def read(**settings: object) -> DiscoverySettings:
    """Read settings as from a file."""
    return validate_settings(msgspec.convert(settings, DiscoverySettings))


@pytest.mark.parametrize("written", ["", "static", " Static "])
def test_no_type_means_static(written: str) -> None:
    assert read(type=written).type == "static"


def test_types_may_differ_in_case_and_blanks() -> None:
    assert read(type=" AWS/Tags\n", matches={"Name": "x"}).type == "aws/tags"


def test_an_unknown_type_lists_the_known_ones() -> None:
    with pytest.raises(Invalid, match=r'the type "k8s" is unknown: use .+') as rejected:
        read(type="k8s")
    assert all(name in str(rejected.value) for name in TYPES)
    assert rejected.value.field == "discovery.type"


def test_a_missing_setting_is_named_with_all_that_the_type_reads() -> None:
    with pytest.raises(
        Invalid, match="dnsName is missing: the type dns/srv reads dnsName, resolver, port, init"
    ) as rejected:
        read(type="dns/srv")
    assert rejected.value.field == "discovery.dnsName"


def test_a_setting_without_effect_is_rejected() -> None:
    with pytest.raises(Invalid, match="dnsName has no effect: the type file reads file"):
        read(type="file", file="/etc/peers", dnsName="example.com")


def test_matches_and_extra_args_are_one_setting() -> None:
    tags = {"Name": "etcd"}
    for given in ({"matches": tags}, {"extraArgs": tags}, {"matches": tags, "extraArgs": tags}):
        assert read(type="aws/tags", **given).matches == tags
    with pytest.raises(Invalid, match="are the same setting"):
        read(type="aws/tags", matches=tags, extraArgs={"Name": "other"})


@pytest.mark.parametrize("url", ["api.example.com", "ftp://a", "http://", "http://a:b", "http://["])
def test_an_endpoint_is_a_url(url: str) -> None:
    with pytest.raises(Invalid, match="is not a URL like") as rejected:
        read(type="aws/tags", matches={"a": "b"}, endpoint=url)
    assert rejected.value.field == "discovery.endpoint"


def test_the_token_is_not_printed() -> None:
    settings = DiscoverySettings(type="digitalocean/tags", token="s3cret")  # noqa: S106
    assert "s3cret" not in f"{settings} {settings!r}"
    assert "token=''" in repr(DiscoverySettings())


def test_a_file_can_have_more_settings_than_discovery_reads() -> None:
    """The manager adds its own to the same section."""

    class Section(DiscoverySettings, frozen=True, kw_only=True):
        bootstrap_timeout: str = "30m"

    section = msgspec.convert({"bootstrapTimeout": "1m", "initialPeers": ["a"]}, Section)
    assert section.bootstrap_timeout == "1m"
    assert validate_settings(section).type == "static"


def test_a_group_is_matched_by_its_name_only() -> None:
    settings = DiscoverySettings(type="aws/autoscaling-group", matches={"Name": "x", "Stage": "y"})
    with pytest.raises(Invalid, match=r"matches has Name, Stage: .* only have name"):
        open_discovery(settings, 7980, {})


@pytest.mark.parametrize("token", [{}, {"DIGITALOCEAN_TOKEN": " "}, {"ACCESS_TOKEN": "a\nb"}])
def test_digitalocean_needs_a_token(token: dict[str, str]) -> None:
    settings = DiscoverySettings(type="digitalocean/tags", matches={"etcd": ""})
    with pytest.raises(Invalid, match=r"token is .*DIGITALOCEAN_ACCESS_TOKEN") as rejected:
        open_discovery(settings, 7980, token)
    assert "a\nb" not in str(rejected.value)


def test_a_resolver_is_an_ip_address() -> None:
    settings = DiscoverySettings(type="dns/a", dns_name="example.com", resolver="ns.example.com")
    with pytest.raises(Invalid, match="not an IP address"):
        open_discovery(settings, 7980, {})
