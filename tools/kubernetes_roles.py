"""Writes the roles and bindings that kube-apiserver creates and DeCube's own do not include.

    python -m tools.kubernetes_roles

The facts come from the test data of the bootstrap policy in the Go module `k8s.io/kubernetes`
(Apache-2.0). `decube.access.authorization.kubernetes_policies` reads the result, and explains which
bindings are left out.
"""

from __future__ import annotations

import json
import subprocess
from pathlib import Path
from typing import Any, Final

from decube.access.authorization.built_in_roles import BUILT_IN_BINDINGS, BUILT_IN_ROLES
from decube.kit.documents.yaml_reader import parse_document
from tools.kubernetes_types import PATCH, ROOT, VERSION

OUT: Final = ROOT / "src/decube/access/authorization/kubernetes_policies.json"
POLICY: Final = "plugin/pkg/auth/authorizer/rbac/bootstrappolicy/testdata"
SOURCES: Final = {
    "clusterRoles": ("cluster-roles", "controller-roles"),
    "roles": ("namespace-roles",),
    "clusterRoleBindings": ("cluster-role-bindings",),
    "roleBindings": ("namespace-role-bindings",),
}
BUILT_IN: Final = frozenset(obj.metadata.name for obj in (*BUILT_IN_ROLES, *BUILT_IN_BINDINGS))


def policy_directory() -> Path:
    """Download Kubernetes' module, and return the directory with its default policies."""
    command = ["go", "mod", "download", "-json", f"k8s.io/kubernetes@v{PATCH}"]
    return Path(json.loads(subprocess.check_output(command, cwd=ROOT))["Dir"], POLICY)


def is_wanted(obj: dict[str, Any]) -> bool:
    """Return whether an object is neither built in nor a binding for the controller manager."""
    name = obj["metadata"]["name"]
    is_for_controllers = name.startswith("system:controller:") or name.endswith("-manager")
    return name not in BUILT_IN and not ("roleRef" in obj and is_for_controllers)


def encode_object(obj: dict[str, Any]) -> str:
    """Return an object with a line for each rule or subject, and without what all objects have."""
    metadata = {
        key: obj["metadata"][key] for key in ("namespace", "name") if key in obj["metadata"]
    }
    head = {"metadata": metadata} | ({"roleRef": obj["roleRef"]} if "roleRef" in obj else {})
    field = "subjects" if "roleRef" in obj else "rules"
    lines = ",".join(f"\n  {json.dumps(item)}" for item in obj.get(field) or ())
    return f'{json.dumps(head)[:-1]}, "{field}": [{lines}]}}'


def main() -> None:
    """Write the file."""
    directory = policy_directory()
    sections = [f'"generated": "by tools/kubernetes_roles.py from Kubernetes {VERSION}"']
    for section, names in SOURCES.items():
        documents: list[Any] = [
            parse_document((directory / f"{name}.yaml").read_text()) for name in names
        ]
        objects = [obj for document in documents for obj in document["items"] if is_wanted(obj)]
        sections.append(f'"{section}": [\n' + ",\n".join(map(encode_object, objects)) + "]")
    OUT.write_text("{" + ",\n".join(sections) + "}\n")


if __name__ == "__main__":
    main()
