"""A server of an earlier release keeps the defaults that it used, and a new one does not."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest

from decube.cli.server import config
from decube.cli.snapshots.options import OfflineOptions
from decube.cli.snapshots.postgres import configured_postgres_url
from decube.config import changed_defaults, data_path
from decube.config.data_files import DEFAULTS_FILE
from decube.config.load import load
from decube.config.store_addresses import postgres_url
from decube.config.warnings import collect_config_warnings
from decube.daemon.data_directory import LOCK_FILE, DataDirectory
from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from pathlib import Path

    from decube.config.load import LoadedSettings

URL = "postgres://me:pw@db.example/data"
POSTGRES = {"store.backend": "postgres", "store.url": URL}


def start(directory: Path, values: dict[str, str]) -> LoadedSettings:
    """Return the settings of a server that starts, in the order of `decube up`."""
    loaded = load(flags=[(key, value, "--set") for key, value in values.items()])
    record = changed_defaults.read_record(loaded.settings, directory)
    loaded = changed_defaults.with_earlier_defaults(loaded, record)
    changed_defaults.require_long_secret(loaded.settings)
    with DataDirectory(directory):
        changed_defaults.write_record(record, directory)
    return loaded


def reported(loaded: LoadedSettings, *, is_access_controlled: bool = False) -> list[object]:
    warnings = collect_config_warnings(loaded, is_access_controlled=is_access_controlled)
    return [warning.fields["setting"] for warning in warnings if "earlier default" in warning.text]


@pytest.fixture
def earlier(tmp_path: Path) -> Path:
    """Return the data directory of an earlier release."""
    (directory := tmp_path / "earlier").mkdir()
    (directory / LOCK_FILE).touch()
    return directory


def test_a_new_server_has_the_new_defaults_at_each_start(tmp_path: Path) -> None:
    for _ in range(2):
        loaded = start(tmp_path / "new", POSTGRES)
        assert postgres_url(loaded.settings) == f"{URL}?sslmode=verify-full"
        assert loaded.settings.access.token_ttl.seconds == 90 * 24 * 3600
        assert reported(loaded, is_access_controlled=True) == []


def test_an_earlier_server_keeps_its_connection_to_postgres(earlier: Path) -> None:
    for _ in range(2):
        loaded = start(earlier, POSTGRES)
        assert postgres_url(loaded.settings) == URL
        assert reported(loaded) == ["store.default_sslmode"]
    for decision, url in (
        ({"store.default_sslmode": "prefer"}, URL),
        ({"store.default_sslmode": "verify-full"}, f"{URL}?sslmode=verify-full"),
        ({"store.url": f"{URL}?sslmode=disable"}, f"{URL}?sslmode=disable"),
    ):
        loaded = start(earlier, POSTGRES | decision)
        assert (postgres_url(loaded.settings), reported(loaded)) == (url, [])


def test_a_default_that_was_not_in_use_at_the_upgrade_is_not_kept(earlier: Path) -> None:
    assert reported(start(earlier, {}), is_access_controlled=True) == ["access.token_ttl"]
    assert postgres_url(start(earlier, POSTGRES).settings).endswith("verify-full")


@pytest.mark.parametrize("key", ["cluster.secret", "cluster.secret_file"])
def test_only_an_earlier_server_keeps_a_short_secret(
    earlier: Path, tmp_path: Path, key: str
) -> None:
    (file := tmp_path / "secret").write_text("short\n")
    values = {key: str(file) if key.endswith("file") else "short"}
    assert reported(start(earlier, values)) == ["cluster.allow_short_secret"]
    with pytest.raises(Invalid, match=f"{key}: the secret needs at least 16"):
        start(tmp_path / "new", values)
    assert not (tmp_path / "new").exists()
    assert reported(start(tmp_path / "new", values | {"cluster.allow_short_secret": "true"})) == []


@pytest.mark.parametrize(
    ("rest", "added"),
    [
        ("127.0.0.1:5432,[::1]:1,localhost/data", ""),
        ("%2Frun%2Fpostgresql/data", ""),
        ("/data?host=/run/postgresql", ""),
        ("db/data?sslmode=require", ""),
        ("localhost,db:1/data", "?sslmode=verify-full"),
        ("[2001:db8::1]/data", "?sslmode=verify-full"),
        ("/data?host=db", "&sslmode=verify-full"),
        ("localhost/data?hostaddr=192.0.2.1", "&sslmode=verify-full"),
        ("db/data?sslrootcert=/ca.pem", "&sslmode=verify-full"),
        ("db/data?ssl=true", "&sslmode=verify-full"),
    ],
)
def test_postgres_is_verified_except_on_this_machine(rest: str, added: str) -> None:
    url = f"postgres://me:pw@{rest}"
    environment = {"DECUBE_STORE_BACKEND": "postgres", "DECUBE_STORE_URL": url}
    assert postgres_url(load(environment=environment).settings) == url + added


def test_commands_apply_what_the_default_data_directory_keeps(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """`config check` rejected a kept secret, and `snapshots restore` changed the `sslmode`."""
    monkeypatch.setattr(data_path, "SYSTEM_DIRECTORY", tmp_path)
    (tmp_path / LOCK_FILE).touch()
    file = tmp_path / "config.yaml"
    file.write_text(f'{{store: {{backend: postgres, url: "{URL}"}}, cluster: {{secret: short}}}}')
    config.check(config=file)
    assert configured_postgres_url(OfflineOptions(config=file)) == URL


def test_a_damaged_record_is_an_error(earlier: Path) -> None:
    (earlier / DEFAULTS_FILE).write_text("{")
    with pytest.raises(Invalid, match=DEFAULTS_FILE):
        start(earlier, {})
