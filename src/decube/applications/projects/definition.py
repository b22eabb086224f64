"""The CustomResourceDefinition of `Application`. The leader creates it for the first one."""

from typing import Final

from decube.client.kubernetes.resource import Resource

GROUP: Final = "apps.decube.io"
API_VERSION: Final = f"{GROUP}/v1"
DEFINITION_NAME: Final = f"applications.{GROUP}"
KIND: Final = "Application"
APPLICATIONS: Final = Resource(API_VERSION, "applications")


def _field(description: str, kind: str = "string") -> dict[str, object]:
    return {"type": kind, "description": description}


def _texts(description: str) -> dict[str, object]:
    return _field(description, "array") | {"items": {"type": "string"}}


def _object(description: str, **properties: object) -> dict[str, object]:
    return _field(description, "object") | {"properties": properties}


_SCHEMA: Final = _object(
    "An application of `decube deploy`. The cluster writes it from the application's revisions.",
    spec=_object(
        "What the next deployment keeps, also after `decube apps remove`.",
        environment=_field("The name of its environment, such as staging."),
        files=_texts("Its Compose files, unless they are those that Compose finds by itself."),
        envFiles=_texts("Its files of variables, unless that is .env."),
        profiles=_texts("Its enabled profiles."),
        domains=_texts("The values of --domain."),
        certificate=_field("The value of --certificate."),
        project=_object(
            "Hashes by which the copies of its project are recognized.",
            commits=_texts("Of the first commits of its repository."),
            remotes=_texts("Of the addresses of its repository."),
            directories=_texts("Of the directories from which it was deployed."),
            services=_texts("Of its services with their images."),
        ),
    ),
    status=_object(
        "Its revisions. `decube apps status` shows whether its services are ready.",
        revision=_field("The number of its latest revision.", "integer"),
        result=_field("The state of that revision, `removed`, or `damaged` if one is unreadable."),
        hasWorked=_field("Whether the spec is that of a deployment that succeeded.", "boolean"),
    ),
)
_COLUMNS: Final = [
    {"name": "Environment", "type": "string", "jsonPath": ".spec.environment"},
    {"name": "Revision", "type": "integer", "jsonPath": ".status.revision"},
    {"name": "Result", "type": "string", "jsonPath": ".status.result"},
    {"name": "Domains", "type": "string", "jsonPath": ".spec.domains", "priority": 1},
    {"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp"},
]
DEFINITION: Final = {
    "apiVersion": "apiextensions.k8s.io/v1",
    "kind": "CustomResourceDefinition",
    "metadata": {"name": DEFINITION_NAME},
    "spec": {
        "group": GROUP,
        "scope": "Namespaced",
        "names": {"kind": KIND, "plural": "applications"},
        "versions": [
            {
                "name": "v1",
                "served": True,
                "storage": True,
                "schema": {"openAPIV3Schema": _SCHEMA},
                "additionalPrinterColumns": _COLUMNS,
            }
        ],
    },
}
