"""The configuration file of Octavius' server."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest

from decube.config.load import ConfigError, load
from decube.kit.net.addresses import Address

if TYPE_CHECKING:
    from pathlib import Path

# As in https://github.com/gopay-bootcamp/octavius
CONTROLLER = {
    "etcd_port": 2379,
    "etcd_host": "localhost",
    "etcd_dial_timeout": 2,
    "log_level": "debug",
    "app_port": 3000,
    "executor_ping_deadline": 9,
    "log_file_path": "controller.log",
    "log_file_max_size_in_mb": 100,
}


def test_the_file_of_octavius_loads_unchanged(tmp_path: Path) -> None:
    """All its settings were rejected as unknown."""
    file = tmp_path / "controller_config.json"
    file.write_text(json.dumps(CONTROLLER, indent=4))
    settings = load(file=file, environment={"DECUBE_LOGGING_LEVEL": "info"}).settings
    assert (settings.store.backend, settings.store.endpoints) == ("etcd", ("localhost:2379",))
    assert settings.store.connect_timeout.seconds == 2
    assert settings.api.rest.address == Address("127.0.0.1", 3000)
    assert settings.jobs.executor_ttl.seconds == 9
    assert (settings.logging.level, settings.logging.output) == ("info", "controller.log")


@pytest.mark.parametrize(
    ("changed", "problem"),
    [
        ({"log_level": "loud"}, '"loud" is not a log level'),
        ({"app_port": "x"}, "api.rest.address"),
        ({"app_prot": 3000}, "app_prot: no such setting"),
    ],
)
def test_a_mistake_in_it_is_named(tmp_path: Path, changed: dict[str, object], problem: str) -> None:
    file = tmp_path / "controller_config.json"
    file.write_text(json.dumps(CONTROLLER | changed))
    with pytest.raises(ConfigError, match=problem):
        load(file=file)
