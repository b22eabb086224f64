"""The keys whose existence makes a store guarded although access control is off."""

from __future__ import annotations

from typing import Final

JOB_PREFIXES: Final = tuple(
    b"/decube/%s/" % kind for kind in (b"jobs", b"executors", b"runs", b"schedules", b"job-secrets")
)
"""Without access control, the etcd port lets only administrators put these keys."""
FINISHED_RUNS_PREFIX: Final = b"/decube/finished-runs/"
NAMESPACES_PREFIX: Final = b"/decube/kubernetes/core/namespaces/"
"""Every store on which the orchestrator has run has such keys, and so has a copy of it."""
