"""The public address of an installation reaches its units, and survives a repetition."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from decube.installation import units
from decube.installation.identity import Identity, describe_installation
from decube.installation.layout import Installation, Layout
from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from pathlib import Path


def install(directory: Path, **options: str) -> Installation:
    layout = Layout(directory)
    identity = Identity(name="m1", **options)
    layout.write_installation(described := describe_installation(layout, "executor", identity, "a"))
    return described


def test_the_option_stays_until_it_is_removed(tmp_path: Path) -> None:
    install(tmp_path, public_ip="203.0.113.7")
    installation, layout = install(tmp_path, host="203.0.113.8"), Layout(tmp_path)
    assert "--public-ip 203.0.113.7" in units.render_agent_unit(layout, installation)
    assert "node.public_ip=203.0.113.7" in units.render_server_unit(layout, installation)
    assert "public" not in units.render_agent_unit(layout, install(tmp_path, public_ip="none"))
    with pytest.raises(Invalid, match=r"--public-ip: .* is not an IP address"):
        install(tmp_path, public_ip="example.com")


def test_a_host_that_the_machine_does_not_have_is_its_public_address(tmp_path: Path) -> None:
    hosts = ("203.0.113.7", "", "203.0.113.8", "m1.example", "127.0.0.1")
    found = [install(tmp_path, host=host).public_ip for host in hosts]
    assert found == ["203.0.113.7", "203.0.113.7", "203.0.113.8", "", ""]
