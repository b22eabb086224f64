"""A download outlasts the checks of open streams with each kind of credential, until revoked."""

from __future__ import annotations

import http.client
from typing import TYPE_CHECKING, NamedTuple

import pytest
from tests.integration.orchestrator.test_revoked_streams import (
    SECRETS,
    Server,
    server,  # noqa: F401 - a fixture
    watch_that_ends,
)
from tests.support.orchestrator.image_archives import Images, write_docker_archive
from tests.support.orchestrator.kubernetes_requests import response_of

from decube.images.server.directory import digest_of

if TYPE_CHECKING:
    from collections.abc import Callable

LAYER = bytes(24 << 20)
"""More than the buffers of a connection hold."""


class Credential(NamedTuple):
    token: str
    revoke: Callable[[], object]


@pytest.fixture(scope="module")
def url(server: Server) -> str:  # noqa: F811 - the fixture
    archive = write_docker_archive(server.directory / "large.tar", [LAYER])
    digest = Images(server, server.admin).push(archive, "-n", "default").partition("@")[2]
    return f"{server.api}/decube/v1/images/default/{digest}/{digest_of(LAYER)}"


def new_credentials(server: Server) -> dict[str, Credential]:  # noqa: F811 - the fixture
    owner, signer, member = map(server.editor, ("owner", "signer", "member"))
    signed = server.rest("POST", "/access/signed-tokens", {"audience": "decube"}, signer["token"])
    server.create("ServiceAccount", "robot")
    server.rest("PUT", "/access/grants?role=edit&user=system:serviceaccount:default:robot")
    code = server.rest("POST", "/web/codes")["code"]
    session = server.rest("POST", "/web/sessions", {"code": code})["token"]
    return {
        "token": Credential(owner["token"], lambda: server.revoke(owner)),
        "signed token": Credential(signed["token"], lambda: server.revoke(signer)),
        "role": Credential(
            member["token"], lambda: server.rest("DELETE", "/access/grants?role=edit&user=member")
        ),
        "service account": Credential(
            server.kubectl("create", "token", "robot").strip(),
            lambda: server.kubectl("delete", "serviceaccount", "robot"),
        ),
        "web session": Credential(
            session, lambda: server.rest("DELETE", "/web/sessions", token=session)
        ),
    }


def wait_for_a_check(server: Server, name: str) -> None:  # noqa: F811 - the fixture
    witness = server.editor(name)
    with watch_that_ends(server.api + SECRETS, witness["token"], 403):
        server.rest("DELETE", f"/access/grants?role=edit&user={name}")


def test_a_download_ends_only_with_its_credential(server: Server, url: str) -> None:  # noqa: F811
    """The download of an image went on after its user had lost the role."""
    through_rest_port = url.replace(server.api, f"http://{server.rest_address}/kubernetes")
    for number, (kind, credential) in enumerate(new_credentials(server).items()):
        address = through_rest_port if kind == "web session" else url
        with (
            response_of(address, credential.token) as valid,
            response_of(address, credential.token) as revoked,
        ):
            wait_for_a_check(server, f"before-{number}")
            assert len(valid.read()) == len(LAYER), kind
            credential.revoke()
            wait_for_a_check(server, f"after-{number}")
            with pytest.raises((http.client.IncompleteRead, ConnectionError)):
                revoked.read()
