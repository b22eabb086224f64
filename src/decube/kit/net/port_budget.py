"""The sizes of the memory budget that each port of a server has (design note 0049)."""

from __future__ import annotations

from typing import Final, NamedTuple

_MIB: Final = 1 << 20
_PORT_BYTES_MIN: Final = 16 * _MIB
_DEFAULT_BYTES_MIN: Final = 128 * _MIB
_DEFAULT_BYTES_MAX: Final = 1024 * _MIB
_UNKNOWN_BYTES_MAX: Final = 96 * _MIB


class PortBudget(NamedTuple):
    """What clients can make a port hold. A connection is unknown until a request names its user."""

    users_bytes: int = _DEFAULT_BYTES_MAX - _UNKNOWN_BYTES_MAX
    input_bytes_per_user: int = 128 * _MIB
    """The bodies of one user's running requests, as a part of `users_bytes`."""
    unknown_bytes: int = _UNKNOWN_BYTES_MAX
    unknown_connections: int = 10_000


DEFAULT_BUDGET: Final = PortBudget()


def default_port_bytes(memory_bytes: int | None) -> int:
    """Return the budget of a port on a machine, or in a cgroup, with this much memory."""
    if memory_bytes is None:
        return _DEFAULT_BYTES_MAX
    return min(max(memory_bytes // 8, _DEFAULT_BYTES_MIN), _DEFAULT_BYTES_MAX)


def divide_budget(
    port_bytes: int, open_files: int, *, request_bytes_max: int = 0, has_watches: bool = False
) -> PortBudget:
    """Return the shares of a port. They grow if its largest request would not fit otherwise.

    A port that `has_watches` by the thousand gets `port_bytes` a second time, for its users.
    """
    port_bytes = max(port_bytes, _PORT_BYTES_MIN)
    unknown_bytes = min(port_bytes // 4, _UNKNOWN_BYTES_MAX)
    users_bytes = port_bytes * (2 if has_watches else 1) - unknown_bytes
    return PortBudget(
        users_bytes=max(users_bytes, 4 * request_bytes_max),
        input_bytes_per_user=max(DEFAULT_BUDGET.input_bytes_per_user, 2 * request_bytes_max),
        unknown_bytes=max(unknown_bytes, 2 * request_bytes_max),
        # Those of all four ports leave a third of the descriptors.
        unknown_connections=open_files // 6,
    )
