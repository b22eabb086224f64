"""Plans which tokens, roles and bindings of restored data stay valid. Pure.

A restore in place keeps the current rows (`restores`), so the plan only reports. Elsewhere, newer
data can take access away but never adds any: it may be from after the accident or the attack that
the restore undoes.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.access.authentication.bearer_tokens.types import TOKENS
from decube.access.authorization.rules import Rule
from decube.access.authorization.types import GROUP, ClusterRole, ClusterRoleBinding
from decube.access.executor_labels import RESERVED_LABELS
from decube.model.access_state import KEY, decode_state
from decube.model.recovery import decode_object, key_suffix, rows_with_prefix
from decube.model.reserved_keys import SIGNING_KEYS_PREFIX
from decube.objects.kind import ROOT

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.model.recovery import RecoveryPlan, Rollback

RBAC: Final = f"{ROOT}kubernetes/{GROUP}/".encode()
_TOKENS: Final = TOKENS.root.encode()
PREFIXES: Final = (KEY, _TOKENS, SIGNING_KEYS_PREFIX, RBAC, RESERVED_LABELS)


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
        if key not in later:
            writes[key] = None
            match decode_object(value):
                case {"spec": {"user": str(user)}}:
                    plan.report(
                        "token", key_suffix(key, _TOKENS), "revoked", f"of {user}: stays revoked"
                    )
    writes |= dict.fromkeys(rows_with_prefix(SIGNING_KEYS_PREFIX, restored).keys() - later.keys())
    writes |= rows_with_prefix(RESERVED_LABELS, later)  # a reservation only takes access away
    for key, value in rows_with_prefix(RBAC, restored).items():
        if (narrowed := _intersect_versions(value, later.get(key))) != value:
            writes[key] = narrowed
            kind, name = describe(key)
            text = "was deleted since" if narrowed is None else "has lost subjects or rules since"
            plan.report(kind, name, "revoked", text)
    if not rollback.is_complete:
        plan.writes |= writes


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


def _intersect_versions(value: bytes, later: bytes | None) -> bytes | None:
    """Intersect a role or binding with its later version. None means that nothing is left."""
    if later is None or later == value:
        return later
    try:
        restored, newer = _decode_rbac_object(value), _decode_rbac_object(later)
    except msgspec.DecodeError:
        return None  # an unreadable version allows nothing
    if restored.get("roleRef") != newer.get("roleRef"):
        return None
    narrowed: dict[str, Any] = dict(restored)
    if subjects := restored.get("subjects"):
        remaining = newer.get("subjects") or ()
        narrowed["subjects"] = [subject for subject in subjects if subject in remaining]
    if rules := restored.get("rules"):
        narrowed["rules"] = _intersect_rules(rules, newer.get("rules") or [])
    return value if narrowed == restored else msgspec.json.encode(narrowed)


def _decode_rbac_object(value: bytes) -> dict[str, Any]:
    """Return a role or binding whose rules and subjects are valid. Raises `DecodeError`."""
    for kind in (ClusterRole, ClusterRoleBinding):
        msgspec.json.decode(value, type=kind)
    return decode_object(value)


def _intersect_rules(restored: list[Any], later: list[Any]) -> list[Any]:
    """Return rules for what both versions allow. One that a later rule covers keeps its JSON."""
    later_rules = msgspec.convert(later, list[Rule])
    common: list[Any] = []
    for entry in restored:
        rule = msgspec.convert(entry, Rule)
        parts = dict.fromkeys(filter(None, map(rule.intersection, later_rules)))
        common += [entry] if rule in parts else parts
    return common
