"""Pull Secrets give the credentials that the kubelet finds in them."""
# ruff: noqa: S106 - no secrets

from __future__ import annotations

import json
from base64 import b64encode

import pytest

from decube.cri.registries.docker_config import find_credentials
from decube.cri.types import RegistryAuth

ANN = RegistryAuth(username="ann", password="a:b")


def find(content: bytes) -> list[RegistryAuth]:
    return find_credentials([{".dockerconfigjson": b64encode(content).decode()}], "a.test/web")


@pytest.mark.parametrize(
    ("entry", "expected"),
    [
        ({"auth": "YW5uOmE6Yg=="}, [ANN]),
        ({"auth": "YW5uOmE6Yg"}, [ANN]),
        ({"auth": "YW5uO\nmE6Yg==\n"}, [ANN]),
        ({"Username": "ann", "Password": "a:b"}, [ANN]),
        ({"auth": "YW5uOmE6Yg==", "username": "ann", "password": "a:b"}, [ANN]),
        ({"auth": "YW5uOmE6Yg==", "username": "old"}, [ANN, RegistryAuth(username="old")]),
        ({"auth": "YW5uOmE6Yg==", "identitytoken": "t"}, [RegistryAuth(identity_token="t"), ANN]),
        ({"auth": "?", "username": "ann", "password": "a:b"}, [RegistryAuth(auth="?"), ANN]),
        ({}, []),
    ],
)
def test_each_form_of_an_entry_is_read(entry: dict[str, str], expected: list[RegistryAuth]) -> None:
    """Names in another case, and `auth` without padding or beside `username`, were lost."""
    assert find(json.dumps({"Auths": {"a.test": entry}}).encode()) == expected


def test_text_that_is_not_unicode_spoils_only_its_own_field() -> None:
    other = b'"b.test": {"email": "\xfc", "username": "\\ud800"}'
    assert find(b'{"auths": {%s, "a.test": {"auth": "YW5uOmE6Yg=="}}}' % other) == [ANN]
