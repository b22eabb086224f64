"""Finding a chart in the index of a repository, and turning `spec.set` into options."""

from __future__ import annotations

import gzip
import json
from typing import TYPE_CHECKING

import pytest
import yaml
from tests.support.orchestrator.charts import chart_repository

from decube.orchestrator.charts.downloads import Downloader
from decube.orchestrator.charts.failure import ChartFailure
from decube.orchestrator.charts.helm import set_options, switches_of
from decube.orchestrator.charts.inputs import ChartInputs
from decube.orchestrator.charts.repositories import (
    choose_version,
    fetch_archive,
    read_index_entries,
    registry_host,
)
from decube.orchestrator.options import ChartOptions

if TYPE_CHECKING:
    from pathlib import Path

INDEX = b"""
entries:
  other: [{version: 9.0.0, urls: [other.tgz]}]
  shop:
  - dependencies: [{name: database, version: 7.0.0}]
    annotations: {version: "8", urls: none}
    urls: [first.tgz, mirror.tgz]
    version: "1.10"
  - {version: 0.1.0}
generated: today
"""


@pytest.mark.parametrize("index", [INDEX, json.dumps(yaml.safe_load(INDEX)).encode()])
def test_only_the_fields_of_the_entry_itself_count(index: bytes) -> None:
    assert read_index_entries(index, "shop") == {"1.10": {"version": "1.10", "urls": "first.tgz"}}
    assert not read_index_entries(index, "database")


@pytest.mark.parametrize(
    ("requested", "chosen"),
    [("", "v1.10.0"), ("1.10.0", "v1.10.0"), ("2.0.0-rc.1", "2.0.0-rc.1"), ("1.9.1", None)],
)
def test_the_default_is_the_highest_stable_version(requested: str, chosen: str | None) -> None:
    assert choose_version(["2.0.0-rc.1", "v1.10.0", "1.9.0+build"], requested) == chosen


def test_set_keeps_strings_as_strings() -> None:
    options, files = set_options({"a": "1", "b": 1, "c": "true", "d": "x,y", "e": r"{x\,y,z}"})
    assert options == [
        "--set-file=a=set-0",
        "--set=b=1",
        "--set=c=true",
        "--set-file=d=set-1",
        "--set-file=e={set-2,set-3}",
    ]
    assert list(files.values()) == [b"1", b"x,y", b"x,y", b"z"]
    with pytest.raises(ChartFailure, match="more than 1000 strings"):
        set_options({"a": "{" + "x," * 1000 + "}"})


@pytest.mark.parametrize("chart_use_proxy", [False, True])
async def test_the_proxy_is_used_only_on_request(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, *, chart_use_proxy: bool
) -> None:
    """`0.0.0.0` leads to this machine, but unlike loopback it does not bypass a proxy."""
    options = ChartOptions(
        directory=tmp_path, allowed_networks=("0.0.0.0/32",), use_proxy=chart_use_proxy
    )
    with chart_repository() as (address, requested):
        for name, value in (("http_proxy", f"http://{address}"), ("no_proxy", "none.test")):
            monkeypatch.setenv(name, value)
            monkeypatch.setenv(name.upper(), value)
        url = f"http://0.0.0.0:{address.partition(':')[2]}/charts/index.yaml"
        await Downloader(options, ChartInputs({})).get(url, 2**16, {})
    assert requested == [url if chart_use_proxy else "/charts/index.yaml"]


async def test_an_index_can_point_to_a_registry(tmp_path: Path) -> None:
    """Bitnami's does, and its charts failed to download."""
    options = ChartOptions(directory=tmp_path, allowed_networks=("127.0.0.0/8",), use_proxy=False)
    with chart_repository() as (address, _):
        spec = {"chart": "greeter", "repo": f"http://{address}/registry", "plainHTTP": True}
        with pytest.raises(ChartFailure, match="401"):  # Another origin gets no password.
            await fetch_archive(options, ChartInputs(spec, login=b"reader:sesame"))
        passing = ChartInputs(spec | {"authPassCredentials": True}, login=b"reader:sesame")
        assert b"version: 3.0.0" in gzip.decompress(await fetch_archive(options, passing))


def test_the_names_of_docker_hub_lead_to_its_registry() -> None:
    names = ("docker.io", "index.docker.io", "registry-1.docker.io")
    assert set(map(registry_host, names)) == {"registry-1.docker.io"}
    assert registry_host("notdocker.io") == "notdocker.io"


def test_conflicts_are_forced_only_with_server_side_apply() -> None:
    forcing = {"forceConflicts": True}
    assert switches_of(forcing) == ["--force-conflicts"]
    assert switches_of(forcing | {"serverSide": "false"}) == ["--server-side=false"]
