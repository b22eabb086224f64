"""Section `access`: access control and the audit log."""

from __future__ import annotations

from typing import Annotated, Literal

from msgspec import Meta

from decube.config import parsers
from decube.config.sections.base import Section, integer_setting, path_setting, string_setting
from decube.kit.durations import Duration, parse_duration


class AuditSettings(Section, frozen=True, kw_only=True):
    """The audit log: one line of JSON for each request, without secrets."""

    output: Annotated[
        str,
        string_setting(
            "`stdout`, the path of a file, or `none`. `auto`: `audit.log` in `node.data_dir` while "
            "access control is on, else `none`.",
            parsers.read_audit_output,
            min_length=1,
        ),
    ] = "auto"
    level: Annotated[
        Literal["metadata", "request", "request-response"],
        Meta(
            description="What an entry contains. `metadata`: user, address, action and result. "
            "`request`: also the body of the request. `request-response`: also that of the "
            "response. Known secrets in them are masked."
        ),
    ] = "metadata"
    policy_file: Annotated[
        str,
        path_setting(
            "Rules for the level of each request (YAML, as Kubernetes' audit Policy), in place of "
            "`access.audit.level`. A change needs a restart."
        ),
    ] = ""
    max_body_bytes: Annotated[
        int, integer_setting("Maximum size of a logged body. Of larger ones, the size is logged.")
    ] = 16 << 10
    max_size: Annotated[int, integer_setting("Size in MiB at which the file is rotated.")] = 100
    max_backups: Annotated[
        int, integer_setting("Number of rotated files to keep. 0: no limit.", least=0)
    ] = 10
    max_age: Annotated[
        int, integer_setting("Days to keep a rotated file. 0: no limit.", least=0)
    ] = 0

    def is_on(self, *, is_access_controlled: bool) -> bool:
        """Return whether there is an audit log."""
        return is_access_controlled if self.output == "auto" else self.output != "none"


class AccessSettings(Section, frozen=True, kw_only=True):
    """Access control, which `access.required` or `decube access init` turns on."""

    required: Annotated[
        bool,
        Meta(
            description="Whether access control is on from the first request, and cannot be turned "
            "off. The owner of `node.data_dir` is the administrator. The etcd port must require "
            "client certificates, as it does with `security.issue_certificates`."
        ),
    ] = False
    max_staleness: Annotated[
        Duration,
        Meta(
            description="Time for which a server that lost the store still accepts users, with the "
            "last known tokens and roles. Then it denies all but administrators with a "
            "certificate."
        ),
    ] = parse_duration("5m")
    token_ttl: Annotated[
        Duration,
        Meta(
            description="Time until a new token of a user expires, unless its creator chooses "
            "another. 0: never. Tokens of executors, nodes and services have no such default."
        ),
    ] = parse_duration("90d")
    authentication_file: Annotated[
        str,
        path_setting(
            "Issuers of JWT whose users are accepted (YAML, as Kubernetes' "
            "AuthenticationConfiguration). A change needs a restart."
        ),
    ] = ""
    insecure_open_routes: Annotated[
        bool,
        Meta(
            description="Whether tokens, roles, snapshots, replication and protected keys are open "
            "to all clients without access control, although the orchestrator is on or the store "
            "has jobs. Every client can then take over the cluster and its jobs."
        ),
    ] = False
    audit: AuditSettings = AuditSettings()
