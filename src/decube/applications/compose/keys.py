"""The verdict on every key of the Compose specification, so that none is ignored silently.

A key that is not here, as of a later specification, is an error. A warning or an error covers the
keys below its own. The translation adds the findings that depend on values. A test compares this
table with the specification's schema, and the manual's page of keys is generated from it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Literal, NamedTuple

from decube.applications.compose.project import EXTENSION
from decube.kit.text import closest_match

if TYPE_CHECKING:
    from decube.applications.compose.project import Findings, Model, Project


class Rule(NamedTuple):
    """A verdict on keys with one parent, which spaces separate, and its reason or effect."""

    parent: str
    keys: str
    verdict: Literal["supported", "warning", "error"]
    note: str


def _supported(parent: str, keys: str, note: str) -> Rule:
    return Rule(parent, keys, "supported", note)


def _warning(parent: str, keys: str, note: str) -> Rule:
    return Rule(parent, keys, "warning", note)


def _error(parent: str, keys: str, note: str) -> Rule:
    return Rule(parent, keys, "error", note)


_S: Final = "services"
_LOADER: Final = "resolved by the loader"
_NODE: Final = "has no effect: the node's container runtime sets this"
_ADDRESSES: Final = "has no effect: the cluster assigns addresses, so use the names of services"
_FIXED: Final = "has no effect: the cluster assigns addresses. To rely on these is an error"
_BELOW: Final = "see the keys below"
_FILES: Final = ("secrets", "configs")
_HOOKS: Final = ("post_start", "pre_stop")
# fmt: off
RULES: Final = (
    _supported("", "name", "the name of the application, and by default of its namespace"),
    _supported("", "version include", _LOADER),
    _supported("", "services networks volumes secrets configs", _BELOW),
    _error("", "models", "models need Docker's model runner; run a model server as a service"),
    _error("", "jobs", "use a service that another one waits for, or `decube jobs`"),
    _supported(_S, "extends profiles env_file label_file", _LOADER),
    _supported(_S, "image build pull_policy platform", "the image, and the nodes' architecture"),
    _supported(_S, "command entrypoint working_dir stdin_open tty", "as with Docker"),
    _supported(_S, "environment", "a Secret, from which the container gets its variables"),
    _supported(_S, "labels annotations", "annotations of the pods, except those with a variable"),
    _supported(_S, "user group_add", "a name is looked up in the image, which needs `cat`"),
    _supported(_S, "cap_add cap_drop privileged read_only", "the security context"),
    _supported(_S, "sysctls", "those that affect only the container; others are an error"),
    _supported(_S, "uts", "`host` only with `network_mode: host`"),
    _supported(f"{_S}.ulimits", "soft hard", "as with Docker"),
    _supported(_S, "ulimits", "`core`, `memlock`, `nofile`, `nproc`, `stack`; others are an error"),
    _supported(_S, "pids_limit", "the limit of the pod's processes, at least 15"),
    _supported(_S, "security_opt", "`no-new-privileges` and `unconfined`; others are an error"),
    _supported(_S, "cpus cpu_quota cpu_period mem_limit mem_reservation", "limits and requests"),
    _supported(_S, "ports expose", "Services; see the guide"),
    _supported(_S, "container_name hostname links", "more names of the service"),
    _supported(_S, "networks", "which services it reaches, and which reach it"),
    _supported(_S, "dns_opt dns_search extra_hosts", "added to the cluster's DNS settings"),
    _supported(_S, "dns", "asked only if the cluster's server fails, so a private one is an error"),
    _supported(_S, "network_mode pid ipc", "`host` and the default; others are an error"),
    _supported(_S, "volumes tmpfs shm_size secrets configs", "volumes of the pod; see the guide"),
    _supported(_S, "healthcheck", "a readiness probe; as with Docker, a failure restarts nothing"),
    _supported(_S, "depends_on", "the order of a deployment"),
    _supported(_S, "restart", "without `always` or `unless-stopped`, exit code 0 ends a task"),
    _supported(_S, "deploy scale", "a Deployment, DaemonSet or Job"),
    _supported(_S, "init", "the pod's first process collects orphaned processes"),
    _supported(_S, "runtime", "the name of a RuntimeClass"),
    _supported(_S, "stop_grace_period stop_signal", "the signal needs containerd 2.4"),
    _supported(_S, "post_start pre_stop", "one command each"),
    _warning(_S, "attach develop", "has no effect: it is for `docker compose` on your machine"),
    _warning(_S, "logging", "has no effect: nodes keep and rotate logs for `decube apps logs`"),
    _warning(_S, "pull_refresh_after", "has no effect: `pull_policy: always` pulls each time"),
    _warning(_S, "cpu_count cpu_percent cpu_shares cpu_rt_period "
             "cpu_rt_runtime cpuset", "has no effect: use `cpus` or `deploy.resources`"),
    _warning(_S, "blkio_config cgroup cgroup_parent isolation mem_swappiness memswap_limit "
             "oom_kill_disable oom_score_adj storage_opt umask userns_mode "
             "domainname", _NODE),
    _warning(_S, "mac_address", _ADDRESSES),
    _supported(_S, "devices", "those of the node, where the namespace allows its paths"),
    _supported(f"{_S}.devices", "source target permissions", "as with Docker"),
    _error(_S, "device_cgroup_rules gpus", "use `devices`, or a manifest for `decube apply`"),
    _error(_S, "use_api_socket provider models", "it needs Docker, which nodes do not run"),
    _error(_S, "credential_spec", "nodes do not run Windows"),
    _error(_S, "external_links", "put both services on an `external` network"),
    _error(_S, "volumes_from", "mount the same named volume in both services"),
    _error(_S, "pre_start", "use a service, and `condition: service_completed_successfully`"),
    _supported(f"{_S}.build", "context dockerfile dockerfile_inline args target platforms",
               "passed to your builder; at most one platform"),
    _warning(f"{_S}.build", "cache_from cache_to no_cache no_cache_filter pull labels tags "
             "provenance sbom isolation shm_size ulimits network extra_hosts",
             "has no effect: it is not passed to the builder"),
    _error(f"{_S}.build", "additional_contexts secrets ssh entitlements privileged",
           "build this image yourself, store it with `decube images push`, and set `image`"),
    _supported(f"{_S}.depends_on", "condition", "waits until the service is ready, or has ended"),
    _supported(f"{_S}.depends_on", "restart", "replaces the pods when the dependency changes"),
    _supported(f"{_S}.depends_on", "required", "if false, the service may be in another profile"),
    _supported(f"{_S}.healthcheck", "test disable interval timeout retries start_interval",
               "checks run at least every 5 s, and may fail for `retries` times `interval`"),
    _supported(f"{_S}.healthcheck", "start_period", "failures count only after the first success"),
    _supported(f"{_S}.ports", "target published protocol host_ip name app_protocol mode",
               "on every node; private with `host_ip: 127.0.0.1`; another address is an error"),
    _supported(f"{_S}.networks", "aliases", "more names of the service"),
    _warning(f"{_S}.networks", "ipv4_address ipv6_address", _FIXED),
    _warning(f"{_S}.networks", "interface_name link_local_ips "
             "mac_address driver_opts priority gw_priority use_service_name_alias", _ADDRESSES),
    _supported(f"{_S}.volumes", "type source target read_only volume bind tmpfs",
               "the types `volume`, `bind` and `tmpfs`"),
    _warning(f"{_S}.volumes", "consistency", "has no effect: it is for Docker Desktop"),
    _error(f"{_S}.volumes", "image", "copy the files in your Dockerfile, with `COPY --from`"),
    _supported(f"{_S}.volumes.volume", "nocopy subpath", "as with Docker"),
    _warning(f"{_S}.volumes.volume", "labels", "has no effect: set it in the top-level `volumes`"),
    _supported(f"{_S}.volumes.bind", "create_host_path", "a missing directory becomes a volume"),
    _warning(f"{_S}.volumes.bind", "propagation recursive selinux",
             "has no effect: the files are copied"),
    _supported(f"{_S}.volumes.tmpfs", "size", "the limit of the volume"),
    _warning(f"{_S}.volumes.tmpfs", "mode", "has no effect: every user may write"),
    *(_supported(f"{_S}.{key}", "source target mode uid gid", "a read-only file")
      for key in _FILES),
    *(_supported(f"{_S}.{key}", "command", "a lifecycle hook") for key in _HOOKS),
    *(_error(f"{_S}.{key}", "user privileged working_dir environment",
             "a hook has the settings of its container") for key in _HOOKS),
    _supported(f"{_S}.deploy", "mode replicas", "`global` is a DaemonSet, `replicated-job` a Job"),
    _supported(f"{_S}.deploy", "labels", "annotations of the workload"),
    _supported(f"{_S}.deploy", "resources restart_policy update_config placement", _BELOW),
    _supported(f"{_S}.deploy", "endpoint_mode", "with `dnsrr`, names resolve to all pods"),
    _warning(f"{_S}.deploy", "rollback_config", "has no effect: a rollback is like an update"),
    _supported(f"{_S}.deploy.resources", "limits reservations", _BELOW),
    _supported(f"{_S}.deploy.resources.limits", "cpus memory pids", "limits"),
    _supported(f"{_S}.deploy.resources.reservations", "cpus memory", "requests"),
    _error(f"{_S}.deploy.resources.reservations", "devices generic_resources",
           "devices need a manifest, for `decube apply`"),
    _supported(f"{_S}.deploy.restart_policy", "condition", "like `restart`"),
    _warning(f"{_S}.deploy.restart_policy", "delay max_attempts window",
             "has no effect: restarts continue, with a growing delay"),
    _supported(f"{_S}.deploy.update_config", "order parallelism monitor",
               "the strategy, by default `start-first`; `monitor` is `minReadySeconds`"),
    _warning(f"{_S}.deploy.update_config", "delay failure_action max_failure_ratio",
             "has no effect: the first failure restores the previous version"),
    _supported(f"{_S}.deploy.placement", "constraints",
               "`node.hostname`, `node.labels.*` and `node.platform.os`; others are an error"),
    _warning(f"{_S}.deploy.placement", "preferences max_replicas_per_node",
             "has no effect: the scheduler spreads the pods"),
    _supported("networks", "driver attachable enable_ipv4",
               "only a network's services reach each other; `macvlan` and `ipvlan` are errors"),
    _supported("networks", "internal", "blocks outgoing traffic, and keeps ports private"),
    _supported("networks", "name external", "connects the applications that use this name"),
    _warning("networks", "driver_opts enable_ipv6 labels", _ADDRESSES),
    _warning("networks", "ipam", _FIXED),
    _supported("volumes", "name external labels", "a PersistentVolumeClaim, or an existing one"),
    _supported("volumes", "driver", "`local`; others are an error"),
    _supported("volumes", "driver_opts", "a bind mount, a tmpfs or NFS; others are an error"),
    *(_supported(key, "name file content environment external",
                 "a Secret, or an existing one with a key of its own name") for key in _FILES),
    *(_warning(key, "labels", "has no effect: a service's files share a Secret") for key in _FILES),
    _error("secrets", "driver driver_opts template_driver", "use `file` or `external`"),
    _error("configs", "template_driver", "use `content`, in which variables are replaced"),
)
# fmt: on
_BY_PATH: Final = {(rule.parent, key): rule for rule in RULES for key in rule.keys.split()}
_PARENTS: Final = frozenset(rule.parent for rule in RULES)
_BY_NAME: Final = frozenset(
    {_S, "networks", "volumes", *_FILES, f"{_S}.networks", f"{_S}.depends_on", f"{_S}.ulimits"}
)
"""Mappings whose keys are the user's names."""


def rule_of(parent: str, key: str) -> Rule | None:
    """Return the verdict on a key, such as `services.build` and `args`."""
    return _BY_PATH.get((parent, key))


def closest_key(path: str, key: str) -> str:
    """Return the key that a misspelled one below a path such as `services.web` means, or ""."""
    kind, is_name = "", False
    for part in filter(None, path.split(".")):
        if is_name or part.isdecimal():
            is_name = False
        else:
            kind = f"{kind}.{part}".lstrip(".")
            is_name = kind in _BY_NAME
    return closest_match(key, (name for parent, name in _BY_PATH if parent == kind))


def check_keys(project: Project, findings: Findings) -> None:
    """Record each key of a project that is not supported."""
    _check(project.model, "", "", findings)


def _check(model: Model, parent: str, prefix: str, findings: Findings) -> None:
    for key, value in model.items():
        if key == EXTENSION and parent not in ("", "services", "volumes"):
            findings.error(prefix + key, "move it to a service, a volume or the top level")
        if key.startswith("x-") or value in (None, {}, []):
            continue
        rule, path, kind = rule_of(parent, key), prefix + key, f"{parent}.{key}".lstrip(".")
        if rule is None:
            findings.error(path, "this version of DeCube does not know the key")
        elif rule.verdict == "error":
            findings.error(path, rule.note)
        elif rule.verdict == "warning":
            findings.warn(path, rule.note)
        elif kind in _PARENTS:
            for child_path, child in _children(kind, path, value):
                _check(child, kind, f"{child_path}.", findings)


def _children(kind: str, path: str, value: Model | list[object]) -> list[tuple[str, Model]]:
    """Return the mappings in a value. An entry in a short syntax has no keys."""
    entries: list[tuple[str, object]] = [(path, value)]
    if isinstance(value, list):
        entries = [(f"{path}[{index}]", child) for index, child in enumerate(value)]
    elif kind in _BY_NAME:
        entries = [(f"{path}.{name}", child) for name, child in value.items()]
    return [(name, child) for name, child in entries if isinstance(child, dict)]
