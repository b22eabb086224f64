"""Translates `x-decube: {replicated: true}` of a service of the image `postgres`.

It starts from the service's ordinary objects, so that they stay the same for a conversion.
"""

from __future__ import annotations

import re
from pathlib import PurePosixPath
from typing import TYPE_CHECKING, Final, cast

import msgspec

from decube.applications.compose.network import ports_of
from decube.applications.compose.options import read_service_options
from decube.applications.names import SERVICE_LABEL, labels_of, reference_of
from decube.applications.objects import claims_of
from decube.applications.unnamed_volumes import claim_name, mounts_of
from decube.kube.databases.instances import PRIMARY, ROLE_LABEL
from decube.kube.databases.replicated import (
    CLUSTER_SUFFIX,
    DATABASE_LABEL,
    SPEC_ANNOTATION,
    DatabaseSpec,
)
from decube.kube.replicated_volumes import wants_copy
from decube.kube.teams.policy import TEAM_LABEL

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence

    from decube.applications.compose.inputs import Inputs
    from decube.applications.compose.project import Findings, Service
    from decube.client.kubernetes.resource import Object
    from decube.kube.api import PersistentVolumeClaim

_IMAGE: Final = re.compile(r"(?:.*/)?postgres:(\d\d)(?:\.\d+)?(?:-([a-z]+)[\d.]*)?(?:@.*)?")
_MAJOR_MIN: Final = 14
"""The oldest that the operator supports."""
_MAJOR_WITH_OWN_DIRECTORY: Final = 18
_PORT: Final = 5432
_NAME_LENGTH_MAX: Final = 50 - len(CLUSTER_SUFFIX)
_UNSUPPORTED_KEYS: Final = (
    *("build", "entrypoint", "network_mode", "pid", "ipc", "privileged", "devices", "runtime"),
    *("post_start", "pre_stop", "extra_hosts", "dns", "dns_search", "dns_opt"),
)
_IGNORED_KEYS: Final = ("sysctls", "ulimits", "pids_limit")
_UNSUPPORTED_VARIABLES: Final = ("POSTGRES_INITDB_WALDIR", "PGPORT")
_INIT_SCRIPTS: Final = "/docker-entrypoint-initdb.d"
_OTHER_MOUNTS: Final = ("/run", "/var/run", "/etc/localtime", "/etc/timezone", "/dev/shm", "/tmp")  # noqa: S108 - in the container
"""The first start needs them, or the instances have their own."""
OWN_SETTINGS: Final = re.compile(
    r"(config|hba|ident|external_pid)_file|data_directory|port|listen_addresses|hot_standby|ssl"
    r"|ssl_(\w+_file|passphrase\w+)|archive_(mode|\w*command)|(unix_socket|recovery|primary)_\w+"
    r"|log_(destination|directory|file\w+|\w*rotation\w*)|logging_collector|restore_command"
    r"|synchronous_standby_names|cluster_name|restart_after_crash"
)
"""Those of the operator. `grep -E` reads this too."""
_DURABLE_VALUES: Final = {
    "fsync": ("on",),
    "full_page_writes": ("on",),
    "synchronous_commit": ("on", "remote_apply"),
    "wal_level": ("replica", "logical"),
}
_OPERATOR_ACCESS: Final = {
    "from": [
        {
            # Any pod can have the label, so those of teams do not count.
            "namespaceSelector": {
                "matchExpressions": [{"key": TEAM_LABEL, "operator": "DoesNotExist"}]
            },
            "podSelector": {"matchLabels": {"app.kubernetes.io/name": "cloudnative-pg"}},
        }
    ],
    "ports": [{"port": 8000, "protocol": "TCP"}],
}


def translate_databases(inputs: Inputs, objects: Sequence[Object], findings: Findings) -> None:
    """Change the objects of the replicated services in place."""
    for service in inputs.project.services:
        if read_service_options(service).replicated:
            _translate(inputs, service, objects, findings)


def claims_of_databases(objects: Sequence[Object], stored_claims: Collection[str]) -> set[str]:
    """Return the claims of the services whose data are in instances, and so are not missed."""
    prefixes = {name.rpartition("-")[0] for name in stored_claims}
    return {
        claim
        for obj in objects
        if obj["kind"] == "Deployment" and obj["metadata"]["name"] + CLUSTER_SUFFIX in prefixes
        for claim in claims_of(obj["spec"]["template"])
    }


def format_of(image: str) -> str:
    """Return `DatabaseSpec.format`, or "" for another image than `postgres` with a version."""
    if not (match := _IMAGE.fullmatch(image)):
        return ""
    return f"{match[1]}-alpine" if match[2] == "alpine" else match[1]


def major_of(data_format: str) -> int:
    """Return the major version in a `DatabaseSpec.format`."""
    return int(data_format.partition("-")[0])


def image_volume_of(data_format: str) -> str:
    """Return the `VOLUME` of the images of a `DatabaseSpec.format`."""
    has_own_directory = major_of(data_format) >= _MAJOR_WITH_OWN_DIRECTORY
    return "/var/lib/postgresql" if has_own_directory else "/var/lib/postgresql/data"


def with_database_spec(deployment: Object, spec: DatabaseSpec) -> Object:
    """Return a service's Deployment as the description of a replicated database."""
    metadata, template = deployment["metadata"], deployment["spec"]["template"]
    labels = metadata["labels"] | {DATABASE_LABEL: metadata["name"] + CLUSTER_SUFFIX}
    annotations = {SPEC_ANNOTATION: msgspec.json.encode(spec).decode()}
    # If somebody scales it, its pod must not start an empty database.
    pod = template["spec"] | {"schedulingGates": [{"name": DATABASE_LABEL}]}
    return deployment | {
        "metadata": metadata
        | {"labels": labels, "annotations": (metadata.get("annotations") or {}) | annotations},
        "spec": deployment["spec"] | {"replicas": 0, "template": template | {"spec": pod}},
    }


def _translate(
    inputs: Inputs, service: Service, objects: Sequence[Object], findings: Findings
) -> None:
    key, by_reference = service.path("x-decube.replicated"), {reference_of(o): o for o in objects}
    data_format = format_of(service.model.get("image") or "")
    if not data_format or major_of(data_format) < _MAJOR_MIN:
        text = f"it needs the image postgres with a version from {_MAJOR_MIN}, as in postgres:18"
        findings.error(key, f"{text}; for other services, give this key to their volumes")
        return
    deployment = by_reference.get(f"deployment/{service.name}")
    if deployment is None or service.replicas != 1:
        findings.error(key, "the service must keep running, with one replica in the file")
        return
    _check_keys(service, findings)
    if not (volume := _find_volume(service, deployment, data_format, findings)):
        return
    for name in sorted(claims_of(deployment["spec"]["template"])):
        mounted = by_reference.get(f"persistentvolumeclaim/{name}")
        if fault := _fault_of_volume(mounted, deployment, objects):
            findings.error(
                service.path("volumes"), f"a replicated database's volume {name} {fault}"
            )
    if (claim := by_reference.get(f"persistentvolumeclaim/{volume}")) is None:
        return
    spec = DatabaseSpec(
        volume=volume,
        format=data_format,
        size=claim["spec"]["resources"]["requests"]["storage"],
        claim_annotations=claim["metadata"].get("annotations") or {},
        settings=_read_settings(service, findings),
        trusts_clients=_variables(service).get("POSTGRES_HOST_AUTH_METHOD") == "trust",
    )
    _check_user(service, spec.uid, findings)
    deployment |= with_database_spec(deployment, spec)
    labels = labels_of(inputs.project.name, service.name)
    for obj in objects:
        if obj["kind"] == "Service" and obj["spec"].get("selector") == labels:
            obj["spec"]["selector"] = labels | {ROLE_LABEL: PRIMARY}
    if policy := by_reference.get(f"networkpolicy/{service.name}.networks"):
        policy["spec"]["ingress"].append(_OPERATOR_ACCESS)


def _variables(service: Service) -> dict[str, str]:
    stated = service.model.get("environment") or {}
    return {name: value for name, value in stated.items() if value}


def _check_keys(service: Service, findings: Findings) -> None:
    def reject(key: str, text: str) -> None:
        findings.error(service.path(key), f"a replicated database {text}")

    for key in filter(service.model.get, _UNSUPPORTED_KEYS):
        reject(key, "cannot have this key")
    for key in filter(service.model.get, _IGNORED_KEYS):
        findings.warn(service.path(key), "has no effect on a replicated database")
    variables = _variables(service)
    for name in filter(variables.get, _UNSUPPORTED_VARIABLES):
        reject(f"environment.{name}", "cannot have this variable")
    method = variables.get("POSTGRES_HOST_AUTH_METHOD", "md5")
    if method not in ("trust", "password", "md5", "scram-sha-256"):
        reject("environment.POSTGRES_HOST_AUTH_METHOD", "uses passwords, or `trust`")
    if any(port.target != _PORT for port in ports_of(service)):
        reject("ports", f"listens only on {_PORT}")
    if read_service_options(service).tasks:
        reject("x-decube.tasks", "has no tasks: give them a service that connects to it")
    if read_service_options(service).singleton:
        reject("x-decube.singleton", "has only one primary anyway")
    if len(service.name) > _NAME_LENGTH_MAX:
        reject("x-decube.replicated", f"has a name of at most {_NAME_LENGTH_MAX} characters")


def _check_user(service: Service, uid: int, findings: Findings) -> None:
    own_names = {"", "0", "root", "postgres", str(uid)}
    if not own_names.issuperset(service.model.get("user", "").split(":")):
        findings.error(service.path("user"), "a replicated database runs as the image's own user")


def _find_volume(service: Service, deployment: Object, data_format: str, findings: Findings) -> str:
    """Return the claim with the data directory, or "". Reports the mounts that instances lack."""
    major, mounts = major_of(data_format), mounts_of(deployment["spec"]["template"])
    usual = image_volume_of(data_format)
    directory = f"{usual}/{major}/docker" if major >= _MAJOR_WITH_OWN_DIRECTORY else usual
    data = PurePosixPath(_variables(service).get("PGDATA", directory))
    holder = max(filter(data.is_relative_to, mounts), key=len, default="")
    # A volume above the image's own would not get the files.
    is_hidden = data.is_relative_to(usual) and len(holder) < len(usual)
    if not holder or is_hidden or not mounts[holder].claim:
        text = f"a replicated database needs a volume at {usual}"
        advice = f"if it has run without one, the entry `- {usual}` keeps its data"
        findings.error(service.path("volumes"), f"{text}; {advice}")
        return ""
    if not mounts[holder].mount.keys().isdisjoint({"subPath", "subPathExpr", "readOnly"}):
        findings.error(service.path("volumes"), f"{holder} must be a whole volume, and writable")
    for path, mounted in mounts.items():
        parents = (_INIT_SCRIPTS,) if mounted.claim else (_INIT_SCRIPTS, *_OTHER_MOUNTS)
        # With its own PGDATA, a service leaves the image's volume empty.
        is_unused = mounted.claim == claim_name(deployment["metadata"]["labels"], usual)
        if not (
            path == holder or is_unused or any(map(PurePosixPath(path).is_relative_to, parents))
        ):
            advice = "write settings as `command: postgres -c NAME=VALUE`"
            text = f"the instances of a replicated database cannot mount {path}"
            findings.error(service.path("volumes"), text if mounted.claim else f"{text}; {advice}")
    return mounts[holder].claim


def _fault_of_volume(claim: Object | None, deployment: Object, objects: Sequence[Object]) -> str:
    if claim is None:
        return "cannot be external, because a conversion replaces it"
    if wants_copy(cast("PersistentVolumeClaim", claim)):
        return "needs no `replicated` of its own"
    if "storageClassName" in claim["spec"]:
        return "must have the default storage class"
    for other in objects:
        template = other.get("spec", {}).get("template")
        if (
            template
            and other is not deployment
            and claim["metadata"]["name"] in claims_of(template)
        ):
            return f"cannot be shared with {other['metadata']['labels'][SERVICE_LABEL]}"
    return ""


def _read_settings(service: Service, findings: Findings) -> dict[str, str]:
    """Return those of `postgres -c NAME=VALUE --NAME=VALUE`."""
    key, settings = service.path("command"), dict[str, str]()
    command = service.model.get("command") or []
    if command and "command" in service.keys_with_values:
        findings.error(key, "viewers can read a replicated database's settings: use no variable")
        return {}
    words = iter(command[1:] if command[:1] == ["postgres"] else command)
    for word in words:
        text = next(words, "") if word == "-c" else word[2:] * word.startswith(("-c", "--"))
        name, has_value, value = text.partition("=")
        if not has_value:
            findings.error(key, f"{word} is no setting like `-c max_connections=200`")
            return {}
        settings[name.lower().replace("-", "_")] = value
    if settings.get("listen_addresses") in ("*", "0.0.0.0"):  # noqa: S104 - compared, not bound
        del settings["listen_addresses"]
    for name, value in settings.items():
        if OWN_SETTINGS.fullmatch(name):
            findings.error(key, f"a replicated database sets {name} itself")
        elif value not in (allowed := _DURABLE_VALUES.get(name, (value,))):
            findings.error(key, f"a replicated database needs {name}={' or '.join(allowed)}")
    return settings
