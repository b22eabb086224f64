"""The credentials inside a secret are masked on their own, and its ordinary words are not."""

from __future__ import annotations

import base64
import hashlib
import json

import pytest

from decube.jobs.executor.supervisor.masking import SecretMasker
from decube.kit.secret_encodings import secret_encodings
from decube.kit.secret_words import assigned_value


def random_bytes(seed: int, size: int) -> bytes:
    return hashlib.shake_128(bytes([seed])).digest(size)


JWT = ".".join(base64.urlsafe_b64encode(random_bytes(n, 90)).decode() for n in range(3))
LINE = base64.b64encode(random_bytes(4, 48)).decode()
KUBECONFIG = f"""apiVersion: v1
clusters:
- cluster:
    certificate-authority-data: {LINE}
    server: https://kubernetes.default.svc.cluster.local:6443
  name: production-eu-west-1
users:
- name: system:serviceaccount:shop:deployment-restarter
  user:
    token: {JWT}
"""


def masked(secret: str, text: str) -> str:
    mask = SecretMasker(secret_encodings([secret]))
    return (b"".join(mask.feed(bytes([byte])) for byte in text.encode()) + mask.finish()).decode()


@pytest.mark.parametrize(
    ("secret", "word"),
    [
        (KUBECONFIG, JWT),
        (KUBECONFIG, LINE),
        (json.dumps({"private_key": f"-----BEGIN KEY-----\n{LINE}\n"}), LINE),
        ("postgres://app:correct%20horse@db.example.com/orders", "correct horse"),
        ("https://hooks.example.com/services/T01/xQ3vLm9ZpR2sKd8WnB4t", "xQ3vLm9ZpR2sKd8WnB4t"),
        ("host=db user=app password=opensesame", "opensesame"),
        ('{"user": "app", "client_secret": "open sesame"}', "open sesame"),
        ("id 00000000-aaaa-4000-bbbb-000000000000", "00000000-aaaa-4000-bbbb-000000000000"),
        ("join abcdef.0123456789abcdef", "abcdef.0123456789abcdef"),
        ("use qwhdkzmvnxbrtplsjgfycaeoiuqwhd", "qwhdkzmvnxbrtplsjgfycaeoiuqwhd"),
    ],
)
def test_a_credential_is_masked_without_the_rest(secret: str, word: str) -> None:
    """Kubectl split a kubeconfig in `$KUBECONFIG` at its colons, and its error had the token."""
    assert masked(secret, f'error: open " {word}": too long') == 'error: open " ***": too long'


@pytest.mark.parametrize(
    "word",
    [
        "certificate-authority-data",
        "kubernetes.default.svc.cluster.local",
        "production-eu-west-1",
        "client.authentication.k8s.io/v1beta1",
        "ec2-203-0-113-25.compute-1.amazonaws.com",
        "/var/run/secrets/kubernetes.io/serviceaccount",
        "internationalization",
        "automountServiceAccountToken",
        "insecureSkipTLSVerify",
        "AWS_SECRET_ACCESS_KEY",
        "2026-01-31T12",
    ],
)
def test_an_ordinary_word_stays(word: str) -> None:
    assert masked(f"{KUBECONFIG}other: {word}\n", f"at {word}.") == f"at {word}."


def test_the_credentials_of_a_file_add_no_searches() -> None:
    lines = [f"KEY_{number}={random_bytes(number, 16).hex()}\n" for number in range(100)]
    assert len(secret_encodings(["".join(lines)])) < 130
    assert masked("".join(lines), lines[7]) == "KEY_7=***\n"


def test_random_tokens_are_recognized() -> None:
    for seed in range(40):
        token = random_bytes(seed, 24)
        for word in (token.hex().encode(), base64.urlsafe_b64encode(token)):
            assert word in secret_encodings([f"use {word.decode()} here"])


@pytest.mark.timeout(30)
def test_a_line_of_commas_is_read_in_one_pass() -> None:
    """The time was quadratic, and a server reads the secrets of a run on its event loop."""
    assert not assigned_value(b"a=" + b"," * 500_000 + b" x")
