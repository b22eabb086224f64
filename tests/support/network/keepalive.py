"""Asks the kernel whether it probes a TCP connection."""

from pathlib import Path

_KEEPALIVE_TIMER = "02:"


def has_keepalive_timer(local_port: int, remote_port: int) -> bool:
    """Return whether one end of an idle IPv4 connection waits for its next keep-alive probe."""
    rows = (line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:])
    return any(
        local.endswith(f":{local_port:04X}")
        and remote.endswith(f":{remote_port:04X}")
        and timer.startswith(_KEEPALIVE_TIMER)
        for _, local, remote, _, _, timer, *_ in rows
    )
