"""The keyring of one server: reconciles the stored row with the keys in memory.

The row exists only once something must be encrypted, so a plain store needs no secret. Keys are
only added, by a conditional write: servers that start together agree, and every snapshot of the
store stays readable.

A server imposes its own files (the current secret, the first key of jobs) only at its start, its
promotion, a restore, or a change of a file. So servers whose files differ during a rotation do not
overwrite each other in a loop.
"""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Final

import structlog

from decube.config.secret_file import CONFIRM_HINT, SecretLines
from decube.keyring import row as rows
from decube.keyring.keys import JOBS, KUBERNETES, Keys, SecretMissing
from decube.keyring.rotation import Rotation, versions_of
from decube.keyring.sources import IDENTITY_FILE, new_secret, write_secrets
from decube.keyring.unlocking import (
    ErrorHints,
    UnlockedKeys,
    decrypt_keyring,
    keys_from_key_files,
    missing_keys_error,
    undecryptable_values,
)
from decube.keyring.values import list_encrypted_values, reencrypt_secrets, remove_encrypted_values
from decube.kit.clock import SystemClock
from decube.kit.crypto.encryption import Encryption
from decube.kit.errors import Invalid, Unavailable, system_reason
from decube.kit.files import replace_file_durably
from decube.kit.presence import path_exists
from decube.store.types import Delete, KeyRange, Put, Txn, has_revision

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    from decube.keyring.phases import KeyName
    from decube.keyring.rotation import KeyVersions
    from decube.keyring.sources import SecretSources, SuppliedSecrets
    from decube.keyring.values import EncryptedValue, Write
    from decube.store.protocol import Store
    from decube.store.types import KeyValue, Operation

KEPT_FILE: Final = "keyring.kept"
"""In the data directory: the keyring, while a snapshot replaces the data."""
_TRIES_MAX: Final = 16
_log = structlog.get_logger("decube.keyring")


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyringOptions:
    """The role of a server in managing the keyring.

    `is_shared`: other servers of the store may have key files that they have not imported yet.
    `lost_ids` are secrets and keys declared lost. `with_first_identity` is written
    together with the first identity secret.
    """

    needs_identity: bool = False
    is_shared: bool = False
    is_standby: Callable[[], bool] = lambda: False
    lost_ids: frozenset[str] = frozenset()
    with_first_identity: tuple[Operation, ...] = ()


class Keyring:
    """A server's encryption keys. `own` is its local store; `write` reaches the primary.

    `kubernetes` and `jobs` always have the current keys. Methods that read the store raise
    `SecretMissing`, `Invalid` for an unusable file, and store errors.
    """

    def __init__(
        self, own: Store, write: Write, sources: SecretSources, options: KeyringOptions
    ) -> None:
        self.own = own
        self.sources = sources
        self.options = options
        self.kubernetes = Encryption((), KUBERNETES)
        self.jobs = Encryption((), JOBS)
        self.stored = Keys()
        """The keys that this server has seen in the store."""
        self.changed = asyncio.Event()
        """Set whenever `stored` may have changed. Its one reader clears it."""
        self.restores = 0
        """Counts the times that this server has written its rotations into older data."""
        self._write = write
        self._file_keys = Keys()
        self._snapshot_keys = Keys()
        self._identity = self._secret = ""
        self._listed = SecretLines()
        self._stamp: object = None
        self._row_revision = 0
        self._jobs_error = ""
        self._kept_file = sources.data_directory / KEPT_FILE
        self._lock = asyncio.Lock()
        self._reconciled = asyncio.Event()
        setting = "" if sources.is_configured else ", or set cluster.secret or cluster.secret_file"
        self._hints = ErrorHints(
            subject="the store",
            supply_secret=f"put it in {sources.origin}{setting}; `decube cluster-secret show` "
            "prints it on a server that has it",
            supply_key=f"copy the file to {sources.data_directory} from the server that wrote the "
            f"values: a second identity secret as {IDENTITY_FILE}.2, more keys of jobs as more "
            "lines",
            command="decube up",
        )

    @property
    def keys(self) -> Keys:
        """All keys that this server can decrypt with."""
        return self.stored.merged(self._file_keys).merged(self._snapshot_keys)

    @property
    def cluster_secret(self) -> str:
        """The current cluster secret; "" on a standby without one."""
        return self._secret

    @property
    def file_keys(self) -> Keys:
        """The keys in this server's key files, which releases without a keyring used."""
        return self._file_keys

    def identity(self) -> str:
        """Return the secret from which the orchestrator derives its CA; fixed per process.

        Without one in the store or a file, it is a new one that a promotion stores.
        """
        self._identity = self._identity or next(iter(self.keys.kubernetes), "") or new_secret()
        return self._identity

    def versions(self, name: KeyName) -> KeyVersions:
        """Return the secrets behind a key that the keyring holds, in the phase of its rotation."""
        original = next(iter(self.keys.jobs), "") if name == "jobs" else self.identity()
        return versions_of(self.stored.rotations.get(name), original)

    async def update_rotations(self, change: Callable[[Keys], Keys]) -> None:
        """Store the result of `change`, which gets the latest keys and may be called again."""
        async with self._lock:
            for _ in range(_TRIES_MAX):
                row = await rows.read_keyring_row(self.own)
                supplied = self.sources.read()
                unlocked = decrypt_keyring(row.value if row else None, supplied, self._hints)
                known = unlocked.keys.merged(self.stored)
                if (changed := change(known)) == known:
                    return
                if await self._write_keyring(row, changed, unlocked.secret):
                    return
        raise Unavailable("other servers are changing the keyring: try again")

    @property
    def has_identity_secret_changed(self) -> bool:
        """Whether the stored identity secret differs from the one in use."""
        return bool(self._identity) and self.stored.kubernetes[:1] not in ((), (self._identity,))

    @property
    def has_pending_changes(self) -> bool:
        """Whether a file has changed, or a required `apply` has not succeeded yet."""
        return self._stamp != self.sources.files_fingerprint()

    @property
    def warning(self) -> str:
        """Why the first line of the file is not the current secret, or ""."""
        if not self._listed.skipped:
            return ""
        return (
            f"the first line of {self.sources.origin} does not look like a secret, and is skipped"
        )

    async def wait_until_applied(self) -> None:
        """Wait until another task has applied all pending changes. The caller limits the time."""
        while self.has_pending_changes:
            self._reconciled.clear()
            await self._reconciled.wait()

    async def apply(self) -> None:
        """Verify that the secrets and key files match the store, and store any new keys."""
        async with self._lock:
            await self._reconcile(applies_files=True)

    async def refresh(self) -> None:
        """Load the keys that other servers have stored."""
        async with self._lock:
            await self._reconcile(applies_files=self.has_pending_changes)

    async def ensure_jobs_key(self) -> None:
        """Ensure that the key that encrypts job secrets is in the stored keyring."""
        if self.has_pending_changes or not self.stored.jobs:
            async with self._lock:
                await self._reconcile(applies_files=self.has_pending_changes, needs_jobs=True)
        if self._jobs_error:
            raise Invalid(self._jobs_error)

    def add_snapshot_keys(self, keys: Keys) -> None:
        """Add a snapshot's keys for decryption, before its values are restored."""
        self._snapshot_keys = keys
        self._activate_keys()

    @asynccontextmanager
    async def preserve_keys_during_restore(self) -> AsyncIterator[None]:
        """Keep the keys in a file while the data is replaced, so that a crash cannot lose them.

        The next `apply` merges them into the new data.
        """
        async with self._lock:
            if self.stored and (row := await rows.read_keyring_row(self.own)) is not None:
                try:
                    replace_file_durably(self._kept_file, row.value)
                except OSError as error:
                    reason = system_reason(error)
                    raise Unavailable(f"cannot write {self._kept_file}: {reason}") from error
            try:
                yield
            finally:
                self._stamp = None

    async def _reconcile(self, *, applies_files: bool, needs_jobs: bool = False) -> None:
        if applies_files:
            self._stamp = None
        for _ in range(_TRIES_MAX):
            stamp = self.sources.files_fingerprint()
            if await self._reconcile_once(applies_files=applies_files, needs_jobs=needs_jobs):
                self._stamp = stamp if applies_files else self._stamp
                self._reconciled.set()
                self._kept_file.unlink(missing_ok=True)
                return
        raise Unavailable("other servers are changing the keyring: try again")

    async def _reconcile_once(self, *, applies_files: bool, needs_jobs: bool) -> bool:
        """Read, plan and write once. Return False if another server wrote in between."""
        is_standby = self.options.is_standby()
        supplied = self.sources.read()
        if self._secret and not supplied.listed.lines:  # its file was deleted, and is written again
            supplied = replace(supplied, others=(self._secret, *supplied.others))
        self._jobs_error = supplied.jobs_error
        row = await rows.read_keyring_row(self.own, serializable=is_standby)
        saved = self._read_preserved_keys(supplied)
        if self.options.is_shared and row and self._is_earlier_version(row):
            # etcd was restored below this server, which must not undo a rotation.
            saved, applies_files = saved.merged(self.stored), True
        unlocked, is_lost = self._decrypt_keyring(row, supplied, saved)
        known = saved.merged(unlocked.keys).merged(self.stored)
        is_used = False
        if applies_files:
            is_used = await self._check_values_decryptable(supplied, known, is_lost=is_lost)
        self.stored = known
        self._activate_keys()
        secret = self._ensure_secret(supplied, unlocked.secret, needs_jobs=needs_jobs)
        self._secret = secret
        if is_standby and (known.jobs or not needs_jobs):
            return True
        desired = self._desired_keys(
            known, supplied, applies_files=applies_files, is_needed=is_used or needs_jobs
        )
        if not applies_files:
            secret = unlocked.secret or secret
        if desired == unlocked.keys and not is_lost and (not desired or secret == unlocked.secret):
            self._row_revision = row.mod_revision if row else 0
            return True
        if not await self._write_keyring(row, desired, secret):
            return False
        self.restores += desired.rotations != unlocked.keys.rotations
        if known.kubernetes and desired.kubernetes != known.kubernetes:
            # Running servers have cached the Secrets of the imported key as unreadable.
            await reencrypt_secrets(self.own, self._write, self.kubernetes)
        return True

    def _is_earlier_version(self, row: KeyValue) -> bool:
        """Return whether a row is an older one of this keyring, and not another cluster's."""
        if row.mod_revision >= self._row_revision:
            return False
        ids = rows.decode_keyring_ids(row.value)
        return ids is None or set(ids.key_ids) <= set(self.stored.ids())

    def _read_preserved_keys(self, supplied: SuppliedSecrets) -> Keys:
        if not path_exists(self._kept_file):
            return Keys()
        return (
            self.stored or decrypt_keyring(self._kept_file.read_bytes(), supplied, self._hints).keys
        )

    def _decrypt_keyring(
        self, row: KeyValue | None, supplied: SuppliedSecrets, saved: Keys
    ) -> tuple[UnlockedKeys, bool]:
        """Decrypt the stored keyring; return its keys, and whether they were declared lost."""
        try:
            return decrypt_keyring(row.value if row else None, supplied, self._hints), False
        except SecretMissing as error:
            ids = rows.decode_keyring_ids(row.value if row else None)
            if ids is None and (saved or self.stored):
                return UnlockedKeys(), False  # this server can repair the row
            if ids is not None and saved and set(ids.key_ids) <= set(saved.ids()):
                return UnlockedKeys(), False  # a snapshot from before a rotation
            if error.needed not in self.options.lost_ids:
                raise
            return UnlockedKeys(), True

    async def _check_values_decryptable(
        self, supplied: SuppliedSecrets, known: Keys, *, is_lost: bool
    ) -> bool:
        """Verify that all stored values can be decrypted, unless the keyring is complete.

        Removes the values whose key was declared lost. Returns whether any values remain.
        """
        options = self.options
        was_used = path_exists((self.sources.data_directory / IDENTITY_FILE).with_name("ca.crt"))
        self._file_keys = keys_from_key_files(supplied, known.ids(), was_used=was_used)
        lacks_identity = options.needs_identity and not known.kubernetes
        if lacks_identity and supplied.identity_error:
            raise Invalid(supplied.identity_error, field="orchestrator.secret_key_file")
        is_complete = known and known.merged(self._file_keys) == known and not lacks_identity
        if is_complete and not options.lost_ids:
            return True
        values = await list_encrypted_values(self.own, serializable=options.is_standby())
        used_ids = {*known.ids(), *(value.key_id for value in values)}
        self._file_keys = keys_from_key_files(supplied, used_ids, was_used=was_used)
        missing = undecryptable_values(values, known.merged(self._file_keys))
        lost = [value for value in missing if is_lost or value.key_id in options.lost_ids]
        if not is_lost:
            self._require_keys(
                [value for value in missing if value.key_id not in options.lost_ids], known
            )
        if lost and not options.is_standby():
            for value in lost:
                _log.warning("deleting a value whose key is lost", value=value.title)
            await remove_encrypted_values(self.own, self._write, lost)
        return len(values) > len(lost)

    def _require_keys(self, missing: list[EncryptedValue], known: Keys) -> None:
        """Raise `SecretMissing` for unreadable values, unless another server may have the key.

        Servers that each created their own key files are upgraded one after the other.
        """
        available = known.merged(self._file_keys if self.options.is_shared else Keys())
        has_key = {KUBERNETES: bool(available.kubernetes), JOBS: bool(available.jobs)}
        if fatal := [value for value in missing if not has_key[value.location.purpose]]:
            raise missing_keys_error(fatal, self._hints)
        if missing:
            error = missing_keys_error(missing, self._hints)
            _log.warning(f"{error.message}: a server that has the file imports it when it starts")

    def _desired_keys(
        self, known: Keys, supplied: SuppliedSecrets, *, applies_files: bool, is_needed: bool
    ) -> Keys:
        """Return the encryption keys that the stored keyring should contain."""
        if not (known or is_needed or self.options.needs_identity):
            return known
        desired = known.merged(self._file_keys)
        if applies_files:
            desired = Keys(jobs=supplied.keys.jobs[:1]).merged(desired)
            rotation = desired.rotations.get("jobs")
            if rotation and not rotation.is_running and desired.jobs[0] not in known.jobs:
                # A key that is new in the file is later than the one of the last rotation.
                imported = Rotation(
                    generation=rotation.generation + 1,
                    phase="done",
                    old=rotation.new,
                    changed_s=SystemClock().unix_s(),
                    new=desired.jobs[0],
                )
                desired = desired.with_rotation("jobs", imported)
        if self.options.needs_identity and not desired.kubernetes:
            desired = Keys(kubernetes=(self._identity or new_secret(),)).merged(desired)
        return desired if desired.jobs else desired.merged(Keys(jobs=(new_secret(),)))

    def _ensure_secret(self, supplied: SuppliedSecrets, matching: str, *, needs_jobs: bool) -> str:
        """Return the current cluster secret, and write it to the default file if that lacks it.

        A standby creates none: its primary would not have it.
        """
        sources = self.sources
        sources.record_current_secret(matching, supplied.listed)
        listed = supplied.listed.confirming(lambda line: line == matching)
        self._listed = listed if listed.lines else self._listed
        if listed.lines and (not matching or matching in listed.lines):
            return next(iter(listed.confirmed), "")
        if not matching and self.options.is_standby() and not sources.names_key_file:
            if needs_jobs:
                raise Invalid(f"this standby has no cluster secret: {self._hints.supply_secret}")
            return ""
        secret = matching or next(iter(supplied.others), "") or new_secret()
        try:
            write_secrets(sources.secret_file, self._listed.after(secret))
        except OSError as error:
            reason = system_reason(error)
            _log.error("cannot write the cluster secret", file=sources.origin, error=reason)
            return matching
        _log.info(
            "created the cluster secret: keep a copy, because restores and other servers need it "
            "once the store has Secrets or secrets of jobs",
            file=sources.origin,
        )
        return secret

    async def _write_keyring(self, row: KeyValue | None, keys: Keys, secret: str) -> bool:
        """Write the keyring with compare-and-swap; return False on a conflict."""
        if keys and not secret and self._listed.unconfirmed:
            raise Invalid(f"no line of {self.sources.origin} looks like a secret: {CONFIRM_HINT}")
        if keys and not secret:
            raise Unavailable(f"cannot write the cluster secret to {self.sources.origin}")
        unchanged = has_revision(rows.KEY, row.mod_revision if row else 0)
        write = Put(rows.KEY, rows.encode(keys, secret)) if keys else Delete(KeyRange(rows.KEY))
        is_first_identity = keys.kubernetes and not self.stored.kubernetes
        extra = self.options.with_first_identity if is_first_identity else ()
        result = await self._write(Txn(compares=(unchanged,), success=(write, *extra)))
        if not result.succeeded:
            return False
        self.stored, self._row_revision = keys, result.revision
        self._activate_keys()
        if keys:
            _log.info("stored the keyring", encrypted_by=rows.secret_id(secret), keys=keys.ids())
        return True

    def _activate_keys(self) -> None:
        keys = self.keys
        self.kubernetes.use(_active_first(keys.kubernetes, keys.rotations.get("secrets")))
        self.jobs.use(_active_first(keys.jobs, keys.rotations.get("jobs")))
        self.changed.set()


def _active_first(keys: tuple[str, ...], rotation: Rotation | None) -> tuple[str, ...]:
    """Return all keys, so that older snapshots stay readable, with the one that encrypts first."""
    return keys if rotation is None else (versions_of(rotation, "").active, *keys)
