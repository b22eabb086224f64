"""The URL paths of the REST API."""

from typing import Final

PODS: Final = "/api/v1/pods"
LEASES: Final = "/api/v1/leases"
JOBS: Final = "/api/v1/jobs"
JOB_SECRETS: Final = "/api/v1/job-secrets"
RUNS: Final = "/api/v1/runs"
SCHEDULES: Final = "/api/v1/schedules"
TRIGGERS: Final = "/api/v1/triggers"
EXECUTORS: Final = "/api/v1/executors"
SNAPSHOTS: Final = "/api/v1/snapshots"
ACCESS: Final = "/api/v1/access"
TOKENS: Final = f"{ACCESS}/tokens"
SIGNED_TOKENS: Final = f"{ACCESS}/signed-tokens"
USER: Final = f"{ACCESS}/user"
WEB_CODES: Final = "/api/v1/web/codes"
KUBERNETES: Final = "/api/v1/kubernetes"
