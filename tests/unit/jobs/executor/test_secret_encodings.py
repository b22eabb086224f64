"""Secrets are recognized in the forms in which programs print them."""

from __future__ import annotations

import base64
import json
import subprocess
from urllib.parse import urlencode

import pytest

from decube.jobs.executor.supervisor.masking import SecretMasker
from decube.kit.secret_encodings import secret_encodings

SECRET = "pa/ss w+rd\u00e9~?>"  # noqa: S105 - of this test


def masked(secret: str, text: bytes) -> bytes:
    mask = SecretMasker(secret_encodings([secret]))
    return mask.feed(text) + mask.finish()


@pytest.mark.parametrize("user", ["", "a", "ab", "abc"])
@pytest.mark.parametrize("encode", [base64.b64encode, base64.urlsafe_b64encode])
def test_base64_is_masked_wherever_the_secret_starts(user: str, encode) -> None:  # noqa: ANN001
    text = encode(f"{user}:{SECRET}:rest".encode())
    shown = masked(SECRET, text)
    assert b"***" in shown
    # What is left has no whole byte of the secret in the middle of it.
    assert len(shown) - len(b"***") < len(encode(f"{user}::rest".encode())) + 4


def test_urls_and_json_are_masked() -> None:
    assert masked(SECRET, urlencode({"key": SECRET}).encode()) == b"key=***"
    assert masked(SECRET, json.dumps({"key": SECRET}).encode()) == b'{"key": "***"}'
    assert masked("a/b%c:d", b"a%2fb%25c%3ad") == b"***"


def test_each_line_of_a_key_is_masked() -> None:
    key = "-----BEGIN KEY-----\nMIIEvQIBADANBgkq\nhkiG9w0BAQEFAASC\n-----END KEY-----\n"
    assert masked(key, b"> MIIEvQIBADANBgkq\r\n> hkiG9w0BAQEFAASC\r\n") == b"> ***\r\n> ***\r\n"


@pytest.mark.parametrize(
    "secret",
    [
        "it's-a-Pa55word",
        "'Pa55word''s'",
        'a "Pa55word", $5 & `more` \\ [x]',
        "Pa55word\x1b'controls'\u00e9",
        "Pa55word\twith a tab",
        "it's my  Pa55word\n",
    ],
)
@pytest.mark.parametrize(
    "script",
    [
        'set -x; : "$S" "--password=$S"; COPY=$S',
        "set -f -x; echo $S",
        'printf "%q\\n" "$S"; declare -p S; set | grep -A1 ^S=',
    ],
)
def test_what_bash_prints_is_masked(secret: str, script: str) -> None:
    """The trace of `set -x` showed secrets that have a quote."""
    for locale in ("C.UTF-8", "C"):
        environment = {"S": secret, "LC_ALL": locale, "PATH": "/usr/bin:/bin"}
        output = subprocess.check_output(
            ["bash", "-c", script], env=environment, stderr=subprocess.STDOUT
        )
        assert b"Pa55word" in output
        assert b"Pa55word" not in masked(secret, output)


@pytest.mark.parametrize("encode", [base64.encodebytes, lambda data: data.hex().encode()])
def test_a_file_is_masked_also_without_its_last_newline(encode) -> None:  # noqa: ANN001
    secret = "".join(f"line {number} of a key\n" for number in range(20))
    for text in (secret, secret.strip()):
        assert len(masked(secret, encode(text.encode()))) <= len("***x==\n")


def test_short_secrets_hide_only_themselves() -> None:
    assert masked("7", b"17 of MzQ") == b"1*** of MzQ"
    assert secret_encodings(["", "ab"]) == [b"ab"]


def test_a_short_secret_from_a_file_is_masked_without_its_newline() -> None:
    assert masked("4711\n", b"pin=4711 is set") == b"pin=*** is set"
