"""Limits of every backend. They are etcd's defaults."""

from __future__ import annotations

REQUEST_BYTES_MAX = 1536 * 1024
LEASE_TTL_S_MAX = 9_000_000_000

QUOTA = "quota"
"""The reason of an error when the store has reached its quota: waiting does not help."""

QUOTA_HINT = (
    "delete keys with `decube kv del`, then run `decube kv compact --physical`; or restart with a "
    "higher etcd.quota_backend_bytes (an etcd: --quota-backend-bytes). Then end the alarm with "
    "`decube kv alarm disarm`. But if `decube migrate` has moved this store, use the new one"
)
