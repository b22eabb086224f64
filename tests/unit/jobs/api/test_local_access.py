"""Who may use jobs while access control is off."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import pytest

from decube.access.guard import OpenGuard
from decube.access.users import ADMINISTRATORS, User
from decube.config.sections.api import ApiSettings, RestSettings
from decube.config.sections.jobs import JobsSettings
from decube.config.sections.node import NodeSettings
from decube.config.settings import Settings
from decube.jobs.api.local_access import LocalAccess
from decube.kit.errors import Denied, Unauthenticated
from decube.kit.net.addresses import Address
from decube.serving.rest.access import set_user
from decube.serving.rest.headers import HEADERS_KEY

if TYPE_CHECKING:
    from pathlib import Path

    from decube.serving.rest.asgi import Scope

EVERYWHERE = Address("0.0.0.0", 2379)  # noqa: S104 - nothing listens here


class Controlled(OpenGuard):
    """Access control that is on."""

    is_on = True


def request(token: str = "", scheme: str = "Bearer ") -> Scope:
    """Return a request as the server's layers pass it on."""
    headers = {b"authorization": f"{scheme}{token}".encode()} if token else {}
    scope: Any = {"state": {HEADERS_KEY: headers}, "extensions": {}}
    return scope  # type: ignore[no-any-return]


def token_in(directory: Path) -> str:
    return (directory / "local-token").read_text().strip()


def test_only_the_token_in_the_file_is_accepted(tmp_path: Path) -> None:
    access = LocalAccess(OpenGuard(), Settings(), tmp_path)
    assert (tmp_path / "local-token").stat().st_mode & 0o777 == 0o600
    assert ADMINISTRATORS in access.user_of(request(token_in(tmp_path))).groups
    access.check_token(token_in(tmp_path))
    for wrong in (request(), request("x" * 43), request(token_in(tmp_path), "Basic ")):
        with pytest.raises(Unauthenticated, match="local-token") as rejected:
            access.user_of(wrong)
        assert token_in(tmp_path) not in str(rejected.value.details)


def test_the_token_stays_unless_others_could_read_it(tmp_path: Path) -> None:
    LocalAccess(OpenGuard(), Settings(), tmp_path)
    first = token_in(tmp_path)
    LocalAccess(OpenGuard(), Settings(), tmp_path)
    assert token_in(tmp_path) == first
    (tmp_path / "local-token").chmod(0o644)
    LocalAccess(OpenGuard(), Settings(), tmp_path)
    assert token_in(tmp_path) != first


@pytest.mark.parametrize(
    "settings",
    [
        Settings(node=NodeSettings(listen_address=EVERYWHERE)),
        Settings(api=ApiSettings(rest=RestSettings(cors_origins=("https://console.example",)))),
    ],
    ids=["etcd port", "web pages"],
)
def test_a_server_that_others_reach_accepts_no_jobs(tmp_path: Path, settings: Settings) -> None:
    access = LocalAccess(OpenGuard(), settings, tmp_path)
    with pytest.raises(Denied, match="decube access init"):
        access.user_of(request(token_in(tmp_path)))
    with pytest.raises(Denied, match="decube access init"):
        access.check_token(token_in(tmp_path))


def test_insecure_accepts_jobs_with_the_token_on_all_interfaces(tmp_path: Path) -> None:
    """`jobs.insecure` allows the listeners; the token stays necessary."""
    settings = Settings(
        node=NodeSettings(listen_address=EVERYWHERE), jobs=JobsSettings(insecure=True)
    )
    access = LocalAccess(OpenGuard(), settings, tmp_path)
    access.user_of(request(token_in(tmp_path)))
    with pytest.raises(Unauthenticated):
        access.user_of(request())


def test_access_control_has_decided_about_its_users(tmp_path: Path) -> None:
    access = LocalAccess(
        Controlled(), Settings(node=NodeSettings(listen_address=EVERYWHERE)), tmp_path
    )
    scope = request()
    set_user(scope, User(name="ada", method="token"))
    assert access.user_of(scope).name == "ada"
