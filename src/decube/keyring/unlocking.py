"""Decrypts the keyring with the supplied secrets, and reports missing secrets and keys. Pure.

A server's start, a promotion, a restore and a verification all use these rules, and so name the
same missing secret.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from decube.keyring import row as rows
from decube.keyring.keys import JOBS, KUBERNETES, Keys, SecretMissing, key_id
from decube.keyring.sources import IDENTITY_FILE, JOBS_FILE
from decube.kit.errors import Corrupt

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence

    from decube.keyring.sources import SuppliedSecrets
    from decube.keyring.values import EncryptedValue

DAMAGED: Final = "keyring"
"""The `--lost-secret` value for a damaged keyring, whose secret has no known id."""
_FILES: Final = {KUBERNETES: IDENTITY_FILE, JOBS: JOBS_FILE}


class ErrorHints(NamedTuple):
    """The caller-specific phrases of a `SecretMissing` error.

    `subject` names the store or snapshot. `supply_secret` and `supply_key` say how to supply what
    is missing; `command` is the command that takes `--lost-secret`, or "" if nothing can be read
    without the secret.
    """

    subject: str
    supply_secret: str
    supply_key: str
    command: str

    def format_hint(self, supply: str, needed: str) -> str:
        """Return the hint: supply the secret, or declare it lost."""
        if not self.command:
            return f"{supply}. It encrypts the whole snapshot, so --lost-secret does not help"
        return (
            f"{supply}. If it is lost for good, `{self.command} --lost-secret {needed}` deletes "
            "the values that it encrypts, and lists them"
        )


class UnlockedKeys(NamedTuple):
    """The keys of a keyring and the secret that decrypted them; empty without a keyring."""

    keys: Keys = Keys()
    secret: str = ""


def find_secret(secret_id: str, supplied: SuppliedSecrets, hints: ErrorHints) -> str:
    """Return the supplied secret with an id. Raises `SecretMissing`."""
    for secret in supplied.candidates:
        if rows.secret_id(secret) == secret_id:
            return secret
    known = ", ".join(map(rows.secret_id, supplied.secrets or supplied.listed.lines))
    instead = f"not {known}" if known else "and none was supplied"
    raise SecretMissing(
        f"{hints.subject} needs the cluster secret with the id {secret_id}, {instead}",
        needed=secret_id,
        hint=hints.format_hint(hints.supply_secret, secret_id),
    )


def decrypt_keyring(
    value: bytes | None, supplied: SuppliedSecrets, hints: ErrorHints
) -> UnlockedKeys:
    """Decrypt the stored keyring. Raises `SecretMissing`, also if it is damaged."""
    if value is None:
        return UnlockedKeys()
    try:
        row = rows.decode(value)
        secret = find_secret(row.secret_id, supplied, hints)
        return UnlockedKeys(row.decrypt(secret), secret)
    except Corrupt as error:
        raise SecretMissing(
            f"{rows.KEY.decode()} in {hints.subject} is damaged: {error.message}",
            needed=DAMAGED,
            hint=hints.format_hint("restore a snapshot that has the keyring", DAMAGED),
        ) from error


def keys_from_key_files(
    supplied: SuppliedSecrets, used_ids: Collection[str], *, was_used: bool = False
) -> Keys:
    """Return the encryption keys of the key files; keep a BOM if stored data used it.

    Earlier versions took a byte-order mark as a part of the identity secret. That reading stays if
    the data uses it, or if the data uses neither and `was_used` says that this server did.
    """

    def decoded(key: str) -> str:
        literal = supplied.literal.get(key)
        if literal is None or key_id(key, KUBERNETES) in used_ids:
            return key
        return literal if was_used or key_id(literal, KUBERNETES) in used_ids else key

    return Keys(tuple(map(decoded, supplied.keys.kubernetes)), supplied.keys.jobs)


def undecryptable_values(values: Sequence[EncryptedValue], keys: Keys) -> list[EncryptedValue]:
    """Return the encrypted values that none of these keys can decrypt."""
    ids = frozenset(keys.ids() if values else ())
    return [value for value in values if value.key_id not in ids]


def missing_keys_error(values: Sequence[EncryptedValue], hints: ErrorHints) -> SecretMissing:
    """Return the error for unreadable values, which names the key files that they need."""
    files = {value.key_id: _FILES[value.location.purpose] for value in values}
    named = " and ".join(f"{file} with the key {needed_id}" for needed_id, file in files.items())
    more = f" and {len(values) - 1} more" if len(values) > 1 else ""
    needed = ",".join(files)
    return SecretMissing(
        f"{hints.subject} has encrypted values ({values[0].title}{more}) that need {named}",
        needed=needed,
        hint=hints.format_hint(hints.supply_key, needed),
    )
