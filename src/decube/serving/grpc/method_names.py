"""The names of all gRPC methods, which have metrics before protobuf and the handlers are loaded.

A test compares them with `Part.grpc_methods`.
"""

from __future__ import annotations

from typing import Final

CORE_METHODS: Final = (
    "CreatePod",
    "GetPod",
    "ListPods",
    "UpdatePod",
    "DeletePod",
    "CreateLease",
    "GetLease",
    "ListLeases",
    "RenewLease",
    "DeleteLease",
    "CreateSnapshot",
    "GetSnapshot",
    "ListSnapshots",
    "RestoreSnapshot",
    "DeleteSnapshot",
    "GetReplicationStatus",
    "PromoteStandby",
    "DemotePrimary",
    "ReplicateState",
)
_JOB_SERVICES: Final = {
    "proto.DeCubeJobService": (
        "CreateRun",
        "GetRun",
        "ListRuns",
        "CancelRun",
        "RetryRun",
        "ListRunSteps",
        "ApproveStep",
        "RejectStep",
        "ReadLog",
        "UploadFile",
        "ListFiles",
        "ReadFile",
        "ListExecutors",
        "CreateSchedule",
        "GetSchedule",
        "ListSchedules",
        "UpdateSchedule",
        "DeleteSchedule",
        "PauseSchedule",
        "ResumeSchedule",
        "TriggerSchedule",
        "CreateTrigger",
        "GetTrigger",
        "ListTriggers",
        "UpdateTrigger",
        "RotateTriggerSecret",
        "PauseTrigger",
        "ResumeTrigger",
        "DeleteTrigger",
    ),
    "MetadataServices": (
        "Post",
        "Describe",
        "List",
    ),
    "JobService": (
        "Execute",
        "Logs",
        "Get",
        "PostExecutionData",
        "PostExecutorStatus",
    ),
    "RegistrationService": ("Register",),
    "HealthServices": ("Check",),
}
JOB_METHODS: Final = tuple(
    f"{service}/{name}" for service, names in _JOB_SERVICES.items() for name in names
)
