"""Remembers the certificates and tokens that clients have used, and rejects those of an old key.

Whoever holds a leaked key can sign any credential, and while the key is replaced, the cluster must
still accept it. So in that time an old credential counts only if some server has seen it before:

    certificate of the old CA, seen before   accepted
    other certificate of the old CA          rejected
    token of the old key, seen before        accepted
    other token of the old key               may read, but no Secrets: its pod may have been idle
    certificate of a replaced CA             rejected, also on a connection from before

The uses tell a rotation who still depends on the old key, so they are also kept in a file. A new
certificate is saved at once, a token only during a rotation and each hour.
"""

from __future__ import annotations

import re
from contextlib import suppress
from functools import lru_cache
from hashlib import sha256
from typing import TYPE_CHECKING, Final, Literal

import msgspec
from cryptography import x509

from decube.access.authentication.jwt import parse_jwt
from decube.apiserver.identity.cluster import CA_NAME, ca_name_of, derive_cluster_ca
from decube.apiserver.identity.token_key import derive_token_signing_key
from decube.kit.errors import Unauthenticated
from decube.kit.files import replace_file
from decube.kube.node_users import NODE_USER_PREFIX

if TYPE_CHECKING:
    from pathlib import Path

    from decube.access.users import User
    from decube.apiserver.identity.cluster import ClusterIdentity
    from decube.kit.clock import Clock

_USES_MAX: Final = 20_000
_POD_NAME: Final = "authentication.kubernetes.io/pod-name"
_REVEALS_CREDENTIALS: Final = re.compile(r"/(secrets|exec|attach|portforward|proxy)(/|$)|/decube/")
_RENEW: Final = "get a new one; `decube manual key-rotation#after-a-rotation` says how"
UseKind = Literal["certificate", "account-token", "login"]


class CredentialUse(msgspec.Struct, array_like=True):
    """The latest use of a credential. `issuer` names its CA or key, and `pod` its pod, if any."""

    kind: UseKind
    user: str
    issuer: str
    pod: str
    expires_s: float
    address: str = ""
    used_s: float = 0.0


class KnownCredentials(msgspec.Struct, frozen=True):
    """The ids of credentials from before a rotation. `of_servers` are the servers' own."""

    of_clients: frozenset[str] = frozenset()
    of_servers: frozenset[str] = frozenset()


class CredentialLedger:
    """The credentials that this server has accepted. `shared` are those of all servers."""

    def __init__(self, identity: ClusterIdentity, clock: Clock) -> None:
        self.uses: dict[str, CredentialUse] = {}
        self.shared = KnownCredentials()
        self.has_unsaved_certificates = False
        self._identity = identity
        self._clock = clock

    def admit_certificate(self, certificate: bytes, user: User, address: str) -> None:
        """Check and record the use of a client certificate. Raises `Unauthenticated`."""
        self.check_certificate(certificate, user.name)
        key, issuer = describe_certificate(certificate)
        if key not in self.uses:
            self._add(key, CredentialUse("certificate", user.name, issuer, "", user.expires_at_s))
            self.has_unsaved_certificates = True
        self._touch(key, address)

    def check_certificate(self, certificate: bytes, user: str = "") -> None:
        """Reject a verified certificate whose CA is old. Without a `user` it must be a server's."""
        rotation = self._identity.rotations.get("ca")
        if rotation is None:
            return
        (key, issuer), cas = describe_certificate(certificate), self._identity.versions("ca")
        if not issuer.startswith(f"CN={CA_NAME} ") or issuer == _name_of_ca(cas.for_clients):
            return
        if issuer not in map(_name_of_ca, cas.trusted):
            raise Unauthenticated(f"the CA of the client certificate has been replaced: {_RENEW}")
        if rotation.phase == "prepare" or key in self.shared.of_servers:
            return
        is_awaited = user.startswith(NODE_USER_PREFIX) or (user and "users" not in rotation.ignored)
        if not (is_awaited and self.has_seen(key)):
            raise Unauthenticated(f"the CA of the client certificate is being replaced: {_RENEW}")

    def admit_account_token(self, token: str, user: User, address: str, request: str) -> None:
        """Check and record a verified token for `METHOD PATH`. Raises `Unauthenticated`."""
        key = credential_id(token.encode())
        if key not in self.uses:
            issuer = parse_jwt(token).key_id
            if self._is_outgoing(issuer) and key not in self.shared.of_clients:
                if request.startswith("GET ") and not _REVEALS_CREDENTIALS.search(request):
                    return
                raise Unauthenticated("the key that signed the token is being replaced: " + _RENEW)
            pod = dict(user.extra).get(_POD_NAME, ("",))[0]
            pod = (
                pod
                and f"{user.name.removeprefix('system:serviceaccount:').partition(':')[0]}/{pod}"
            )
            self._add(
                key, CredentialUse("account-token", user.name, issuer, pod, user.expires_at_s)
            )
        self._touch(key, address)

    def record_login(self, user: User, address: str) -> None:
        """Record a user whose credential no rotation affects, but whose client trusts the CA."""
        if user.name not in self.uses:
            self._add(user.name, CredentialUse("login", user.name, "", "", 0.0))
        self._touch(user.name, address)

    def has_seen(self, key: str) -> bool:
        """Return whether a server has accepted the credential with this id."""
        return key in self.uses or key in self.shared.of_clients

    def ids_of_outgoing_keys(self) -> frozenset[str]:
        """Return the ids of the credentials whose CA or key is being replaced."""
        rotations, names = self._identity.rotations, set()
        if (ca := rotations.get("ca")) and ca.is_running:
            names.add(_name_of_ca(ca.old))
        if (tokens := rotations.get("tokens")) and tokens.is_running:
            names.add(_id_of_token_key(tokens.old))
        return frozenset(key for key, use in self.uses.items() if use.issuer in names)

    def load(self, file: Path) -> None:
        """Read the saved uses, if there are any."""
        with suppress(OSError, ValueError):
            self.uses |= msgspec.json.decode(file.read_bytes(), type=dict[str, CredentialUse])

    def save(self, file: Path) -> None:
        """Write the uses that have not expired. May run in a thread. Raises `OSError`."""
        now_s, self.has_unsaved_certificates = self._clock.unix_s(), False
        kept = {key: use for key, use in self.uses.copy().items() if not 0 < use.expires_s < now_s}
        replace_file(file, msgspec.json.encode(kept))

    def _is_outgoing(self, key_id: str) -> bool:
        rotation = self._identity.rotations.get("tokens")
        return (
            rotation is not None
            and rotation.phase == "issue"
            and key_id == _id_of_token_key(rotation.old)
        )

    def _touch(self, key: str, address: str) -> None:
        use = self.uses[key]
        use.address, use.used_s = address, self._clock.unix_s()

    def _add(self, key: str, use: CredentialUse) -> None:
        if len(self.uses) % 1024 == 1023 or len(self.uses) >= _USES_MAX:  # noqa: PLR2004
            self._prune()
        self.uses[key] = use

    def _prune(self) -> None:
        """Forget expired credentials, and beyond the limit tokens before certificates."""
        now_s = self._clock.unix_s()
        valid = [item for item in self.uses.items() if not 0 < item[1].expires_s < now_s]
        valid.sort(key=lambda item: (item[1].kind == "certificate", item[1].used_s), reverse=True)
        self.uses = dict(valid[: _USES_MAX * 3 // 4])


def credential_id(content: bytes) -> str:
    """Return the id of a token, or of a certificate in DER. It does not reveal the token."""
    return sha256(content).hexdigest()[:32]


@lru_cache(maxsize=_USES_MAX)
def describe_certificate(der: bytes) -> tuple[str, str]:
    """Return the id of a verified certificate, and the name of its CA."""
    return credential_id(der), x509.load_der_x509_certificate(der).issuer.rfc4514_string()


@lru_cache(maxsize=4)
def _id_of_token_key(secret: str) -> str:
    return derive_token_signing_key(secret).id


def _name_of_ca(secret: str) -> str:
    return ca_name_of(derive_cluster_ca(secret))
