"""Bounds of the TTL of a named lease, for the service and its clients."""

from typing import Final

TTL_S_MIN: Final = 2
"""The store raises shorter TTLs to this, as etcd does with its default election timeout."""
TTL_S_MAX: Final = 9_000_000_000
"""The store's maximum: 285 years."""
