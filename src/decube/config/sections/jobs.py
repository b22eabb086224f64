"""Section `jobs`: the job runner."""

from __future__ import annotations

from typing import Annotated

from msgspec import Meta

from decube.config import parsers
from decube.config.sections.base import (
    Section,
    integer_setting,
    path_setting,
    string_setting,
)
from decube.kit.durations import Duration, parse_duration


class VaultSettings(Section, frozen=True, kw_only=True):
    """The Vault or OpenBao from which jobs get secrets."""

    address: Annotated[
        str,
        string_setting(
            "URL of Vault, like `https://vault.example.com:8200`. Empty: jobs cannot use one.",
            parsers.read_base_url,
        ),
    ] = ""
    ca_file: Annotated[
        str, path_setting("File with the CA of Vault's certificate. Empty: the system's CAs.")
    ] = ""
    namespace: Annotated[
        str, string_setting("Namespace in Vault Enterprise or OpenBao.", parsers.read_name)
    ] = ""
    token_file: Annotated[
        str,
        path_setting("File with a token, such as the sink of Vault Agent. It is read at each use."),
    ] = ""
    role_id: Annotated[
        str,
        string_setting(
            "Role ID with which the server logs in at `auth/approle`, instead of using a token.",
            parsers.read_name,
        ),
    ] = ""
    secret_id_file: Annotated[
        str, path_setting("File with the secret ID of `jobs.vault.role_id`.")
    ] = ""
    namespace_paths: Annotated[
        tuple[str, ...],
        string_setting(
            "Paths below which the jobs of a namespace may read. Each has the segment "
            "`{namespace}`, like `secret/teams/{namespace}`.",
            parsers.read_vault_pattern,
        ),
    ] = ()
    global_paths: Annotated[
        tuple[str, ...],
        string_setting(
            "Paths below which jobs without a namespace may read, like `secret/jobs`.",
            parsers.read_vault_path,
        ),
    ] = ()


class GitSettings(Section, frozen=True, kw_only=True):
    """How the leader fetches the Git repositories that jobs come from."""

    allowed_networks: Annotated[
        tuple[str, ...],
        string_setting(
            "Networks in which a repository may be although they are loopback, link-local or "
            "otherwise special, like `127.0.0.0/8`.",
            parsers.read_network,
        ),
    ] = ()
    use_proxy: Annotated[
        bool,
        Meta(
            description="Whether fetches over HTTP(S) follow `HTTPS_PROXY`, `HTTP_PROXY` and "
            "`NO_PROXY`. The proxy resolves their names, so it must deny special addresses."
        ),
    ] = False
    timeout: Annotated[Duration, Meta(description="Time limit of one fetch.")] = parse_duration(
        "1m"
    )
    fetch_max_bytes: Annotated[
        int,
        integer_setting(
            "Size limit of one download, in bytes. It is a whole commit without its history."
        ),
    ] = 100 << 20


class JobsSettings(Section, frozen=True, kw_only=True):
    """Jobs: published commands and images that users run."""

    enabled: Annotated[bool, Meta(description="Whether this server publishes and runs jobs.")] = (
        True
    )
    insecure: Annotated[
        bool,
        Meta(
            description="Whether jobs are accepted without access control although other machines "
            "or web pages reach this server. Requests still need the owner's token."
        ),
    ] = False
    proctor_api: Annotated[
        bool,
        Meta(
            description="Whether the REST port also serves Proctor's routes, such as `/execution`. "
            "Requests can then have their token in the header `Access-Token`."
        ),
    ] = False
    secret_key_file: Annotated[
        str,
        path_setting(
            "File with keys for the secrets of jobs, which the keyring imports; the first one "
            "encrypts. It is created when it is missing. Empty: `jobs.key` in `node.data_dir`, if "
            "it exists."
        ),
    ] = ""
    executor_ttl: Annotated[
        Duration,
        Meta(
            description="Time for which jobs continue without contact between their executor and a "
            "server, in whole seconds and at least 5s. Then the executor stops them, and counts as "
            "lost."
        ),
    ] = parse_duration("30s")
    history: Annotated[
        Duration,
        Meta(description="Time for which finished runs and their logs are kept."),
    ] = parse_duration("30d")
    log_location: Annotated[
        str,
        string_setting(
            "Directory or bucket of the logs and files of runs, written like `snapshot.location`. "
            "Servers of one store need a common one, so that each can show all logs. Empty: "
            "`job-logs` and `job-files` in `node.data_dir`.",
            parsers.read_location,
        ),
    ] = ""
    log_max_bytes: Annotated[
        int,
        integer_setting("Size limit of the log of one attempt, in bytes. The rest is not kept."),
    ] = 100 << 20
    file_max_bytes: Annotated[
        int,
        integer_setting(
            "Size limit of a file parameter, and of all result files of one attempt, in bytes."
        ),
    ] = 1 << 30
    file_history: Annotated[
        Duration,
        Meta(
            description="Time for which file parameters and result files are kept, at most "
            "`jobs.history`. Files that an unfinished run needs are kept longer."
        ),
    ] = parse_duration("7d")
    oidc_issuer: Annotated[
        str,
        string_setting(
            "Issuer of the OIDC tokens of runs, the same on all servers. For services that use "
            "discovery, the URL at which they reach `/oidc` of the REST API, or a copy of it.",
            parsers.read_issuer,
            min_length=1,
        ),
    ] = "https://decube.internal/oidc"
    vault: VaultSettings = VaultSettings()
    git: GitSettings = GitSettings()
