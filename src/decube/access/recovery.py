"""Plans which tokens, roles and bindings of restored data stay valid. Pure.

A restore in place keeps the current rows (`restores`), so the plan only reports. Elsewhere, newer
data can take access away but never adds any: it may be from after the accident or the attack that
the restore undoes.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final
from urllib.parse import unquote

import msgspec

from decube.access.authentication.bearer_tokens.revoked_users import REVOKED_USERS
from decube.access.authentication.bearer_tokens.types import TOKENS
from decube.access.executor_labels import RESERVED_LABELS
from decube.access.narrowing import RBAC, narrow_policies
from decube.access.retired_machines import RETIRED_MACHINES, USER_ROW_PREFIX, decode_generation
from decube.model.access_state import KEY, decode_state
from decube.model.recovery import decode_object, key_suffix, rows_with_prefix
from decube.model.reserved_keys import SIGNING_KEYS_PREFIX

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.model.recovery import RecoveryPlan, Rollback

_TOKENS: Final = TOKENS.root.encode()
PREFIXES: Final = (
    *(KEY, _TOKENS, SIGNING_KEYS_PREFIX, RBAC),
    *(RESERVED_LABELS, RETIRED_MACHINES, REVOKED_USERS.prefix),
)


def plan_revocations(rollback: Rollback, plan: RecoveryPlan) -> None:
    """Plan to delete restored tokens, roles and bindings that were revoked after the snapshot."""
    restored, later = rollback.restored, rollback.later
    if later is None:
        return
    if not rollback.is_complete:
        _plan_staying_on(restored.get(KEY), later.get(KEY), plan)
        if _was_emptied(restored, later):
            return
    writes: dict[bytes, bytes | None] = {}
    for key, value in rows_with_prefix(_TOKENS, restored).items():
        if key not in later or _is_being_deleted(later[key]):
            writes[key] = None
            match decode_object(value):
                case {"spec": {"user": str(user)}}:
                    plan.report(
                        "token", key_suffix(key, _TOKENS), "revoked", f"of {user}: stays revoked"
                    )
    writes |= dict.fromkeys(rows_with_prefix(SIGNING_KEYS_PREFIX, restored).keys() - later.keys())
    writes |= rows_with_prefix(RESERVED_LABELS, later)  # a reservation only takes access away
    writes |= rows_with_prefix(REVOKED_USERS.prefix, later)
    writes |= _later_retirements(restored, later, plan)
    policies = narrow_policies(rows_with_prefix(RBAC, restored), rows_with_prefix(RBAC, later))
    for key, narrowed in policies.items():
        text = (
            "was deleted since" if narrowed is None else "has lost subjects, rules or labels since"
        )
        plan.report(*describe(key), "revoked", text)
    writes |= policies
    if not rollback.is_complete:
        plan.writes |= writes


def _later_retirements(
    restored: Mapping[bytes, bytes], later: Mapping[bytes, bytes], plan: RecoveryPlan
) -> dict[bytes, bytes]:
    rows = {
        key: value
        for key, value in rows_with_prefix(RETIRED_MACHINES, later).items()
        if decode_generation(value) > decode_generation(restored.get(key, b"0"))
    }
    for key in rows:
        name = key_suffix(key, RETIRED_MACHINES)
        if name.startswith(USER_ROW_PREFIX):
            text = "has certificates that were revoked since, and stay so"
            plan.report("user", unquote(name.removeprefix(USER_ROW_PREFIX)), "revoked", text)
        else:
            plan.report("machine", name, "revoked", "was retired since, and stays locked out")
    return rows


def _is_being_deleted(value: bytes) -> bool:
    match decode_object(value):
        case {"metadata": {"deletionTimestamp": str()}}:
            return True
        case _:
            return False


def _plan_staying_on(restored: bytes | None, later: bytes | None, plan: RecoveryPlan) -> None:
    old, new = decode_state(restored), decode_state(later)
    if new.is_on and not old.is_on:
        uid = new.uid if restored is None else old.uid
        plan.writes[KEY] = msgspec.json.encode(msgspec.structs.replace(new, uid=uid))
        text = "was turned on since, and stays on: `decube access recover` creates a token"
        plan.report("access", "control", "revoked", text)


def _was_emptied(restored: Mapping[bytes, bytes], later: Mapping[bytes, bytes]) -> bool:
    """Return whether later data is of a store that was emptied, which revokes nothing."""
    if KEY not in restored:
        return False
    uid = decode_state(restored[KEY]).uid
    return KEY not in later or decode_state(later[KEY]).uid not in ("", uid)


def report_valid_tokens(rollback: Rollback, plan: RecoveryPlan) -> None:
    """Report the restored tokens that a plan keeps, because their revocation may be unknown."""
    for key, value in rows_with_prefix(_TOKENS, rollback.restored).items():
        match decode_object(value):
            case {"spec": {"user": str(user)}} if key not in plan.writes:
                text = f"of {user}: revoke it again, if it was revoked since the backup"
                plan.report("token", key_suffix(key, _TOKENS), "valid", text)


def describe(key: bytes) -> tuple[str, str]:
    """Return the kind and the name of a role or binding, with its namespace."""
    resource, _, name = key_suffix(key, RBAC).partition("/")
    return resource.removesuffix("s"), name
