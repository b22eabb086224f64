"""All served kinds, verbs and subresources respond as in a real kube-apiserver.

The gate compares a sample, `make test-slow` everything. The real server is older than the
release that DeCube follows, so it runs with the features that are on by default since then.
`known_differences.yaml` lists what may differ.
"""

from __future__ import annotations

import json
from contextlib import asynccontextmanager, closing
from itertools import count
from typing import TYPE_CHECKING

import pytest
from tests.support.orchestrator.api_servers import (
    NEWER_FEATURE_FLAGS,
    OwnApi,
    RealApiServer,
    Request,
)
from tests.support.orchestrator.comparison import ApiComparison, is_known_difference
from tests.support.orchestrator.examples import WIDGETS, Example, read_documents, read_examples
from tests.support.orchestrator.scenarios import MERGE, SUBRESOURCE_SCENARIOS, Scenario
from tests.support.store.backends import embedded
from tests.support.waiting import wait_until

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator

    from decube.kube.metadata import Object

EXAMPLES = read_examples(
    *(f"examples/{name}.yaml" for name in ("common", "core", "groups", "extensions"))
)
SAMPLE = [example for example in EXAMPLES if example.kind.kind in ("ConfigMap", "Role")]
AUTHENTICATION, AUTHORIZATION = "/apis/authentication.k8s.io/v1", "/apis/authorization.k8s.io/v1"
ACCESS = {"resourceAttributes": {"namespace": "default", "verb": "get", "resource": "pods"}}
ADMINISTRATOR = {"groups": ["system:masters"]}
REVIEWS = {
    f"{AUTHENTICATION}/selfsubjectreviews": [{}],
    f"{AUTHENTICATION}/tokenreviews": [{"spec": {}}],
    f"{AUTHORIZATION}/selfsubjectrulesreviews": [{"spec": {}}],
    f"{AUTHORIZATION}/selfsubjectaccessreviews": [{"spec": ACCESS}, {"spec": {}}],
    f"{AUTHORIZATION}/subjectaccessreviews": [
        {"spec": ACCESS | ADMINISTRATOR},
        {"spec": ACCESS},
        {"spec": ACCESS | ADMINISTRATOR | {"nonResourceAttributes": {"path": "/"}}},
    ],
    f"{AUTHORIZATION}/namespaces/default/localsubjectaccessreviews": [
        {"spec": ACCESS | ADMINISTRATOR}
    ],
}
WITHOUT_EXAMPLE = {
    "v1 bindings",  # `Scenario.compare_binding` has them.
    "v1 componentstatuses",  # There are none in DeCube.
    # The real server has only incompatible alpha versions of these.
    *(
        f"{resource}{subresource}"
        for resource in (
            "certificates.k8s.io/v1 podcertificaterequests",
            "resource.k8s.io/v1 devicetaintrules",
            "storagemigration.k8s.io/v1 storageversionmigrations",
        )
        for subresource in ("", "/status")
    ),
}
BETA_KINDS = ("ClusterTrustBundle", "MutatingAdmissionPolicy", "MutatingAdmissionPolicyBinding")
_NUMBERS = count()


@pytest.fixture(scope="module")
def featured_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealApiServer]:
    directory = tmp_path_factory.mktemp("kube-apiserver")
    with RealApiServer(directory, *NEWER_FEATURE_FLAGS, disabled_plugins="") as server:
        server.ensure_started()
        yield server


@asynccontextmanager
async def compared(real: RealApiServer, subject: str) -> AsyncIterator[tuple[ApiComparison, str]]:
    """Yield a comparison and a new namespace; then fail if there are unknown differences."""
    async with embedded() as store:
        own = OwnApi(store, with_admission=True)
        await own.start()
        comparison, namespace = ApiComparison(real, own), f"parity-{next(_NUMBERS)}"
        comparison.is_beta_in_real_server = subject in BETA_KINDS
        with closing(real.connection):
            await prepare_namespace(comparison, namespace)
            if subject == WIDGETS.kind:
                await define_kind(comparison, *read_documents("examples/widgets.crd.yaml"))
            yield comparison, namespace
    unknown = [
        f"{subject}: {label}: {line}"
        for label, lines in comparison.differences.items()
        for line in lines
        if not is_known_difference(f"{subject}: {label}: {line}")
    ]
    if unknown:
        pytest.fail("\n".join(unknown), pytrace=False)


async def prepare_namespace(comparison: ApiComparison, name: str) -> None:
    await comparison.send(Request("POST", "/api/v1/namespaces", {"metadata": {"name": name}}))
    accounts = f"/api/v1/namespaces/{name}/serviceaccounts"
    await comparison.send(Request("POST", accounts, {"metadata": {"name": "default"}}))


async def define_kind(comparison: ApiComparison, definition: Object) -> str:
    """Establish a CRD of widgets in both servers, and return the path of its group version."""
    definitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
    await comparison.send(Request("POST", definitions, definition))
    established = {"type": "Established", "status": "True"}
    status = {"acceptedNames": definition["spec"]["names"], "conditions": [established]}
    path = f"{definitions}/{definition['metadata']['name']}/status"
    await comparison.own.send(Request("PATCH", path, {"status": status}, MERGE))
    version = f"/apis/{definition['spec']['group']}/v1"
    listing = Request("GET", f"{version}/widgets")
    wait_until(lambda: comparison.real.exchange(listing).status == 200, "widgets are served")
    return version


async def discover(own: OwnApi) -> dict[str, list[dict[str, object]]]:
    """Return the resources of each group version that kube-apiserver would serve itself."""
    groups = (await own.send(Request("GET", "/apis"))).item["groups"]
    paths = ["/api/v1"] + [
        f"/apis/{version['groupVersion']}"
        for group in groups
        for version in group["versions"]
        if not group["name"].startswith("metrics.")
    ]
    return {path: (await own.send(Request("GET", path))).item["resources"] for path in paths}


def name_example(example: Example) -> str:
    return f"{example.kind.kind}.{example.kind.api_version}"


async def test_everything_in_discovery_has_a_case() -> None:
    async with embedded() as store:
        own = OwnApi(store)
        await own.start()
        discovered = await discover(own)
    served = {
        f"{path.split('/', 2)[2]} {resource['name']}"
        for path, resources in discovered.items()
        for resource in resources
    }
    covered = WITHOUT_EXAMPLE | {
        f"{'/'.join(path.split('/')[2:4])} {path.rpartition('/')[2]}" for path in REVIEWS
    }
    for example in EXAMPLES:
        resource = f"{example.kind.api_version} {example.kind.resource}"
        covered |= {resource, *(f"{resource}/{name}" for name in SUBRESOURCE_SCENARIOS)}
    assert served - covered == set()


async def test_untyped_values_are_stored_and_shown_alike(real: RealApiServer) -> None:
    """2.0 kept its fraction, which Go cannot read as an integer. A cell had unsorted keys."""
    async with compared(real, "untyped") as (comparison, namespace):
        schema = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
        (definition,) = read_documents("examples/widgets.crd.yaml")
        definition["metadata"]["name"] = "widgets.untyped.example.com"
        definition["spec"]["group"] = "untyped.example.com"
        definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"] = schema
        path = f"{await define_kind(comparison, definition)}/namespaces/{namespace}/widgets"
        body = {"apiVersion": "untyped.example.com/v1", "kind": "Widget", "metadata": {"name": "a"}}
        for request in (
            Request("POST", path, body | {"spec": {"colour": {"red": 2.0}}}),
            Request("PATCH", f"{path}/a", {"spec": {"colour": {"blue": 1.0}}}, MERGE),
        ):
            assert b".0" not in (await comparison.compare(request.method, request)).content
        table = "application/json;as=Table;g=meta.k8s.io;v=v1"
        await comparison.compare("table", Request("GET", path, accept=table))


@pytest.mark.parametrize("example", SAMPLE, ids=name_example)
async def test_a_sample_of_kinds_responds_alike(real: RealApiServer, example: Example) -> None:
    async with compared(real, example.kind.kind) as (comparison, namespace):
        await Scenario(comparison, example, namespace).compare_verbs()


@pytest.mark.slow
async def test_discovery_is_alike(featured_server: RealApiServer) -> None:
    async with compared(featured_server, "discovery") as (comparison, _):
        comparison.mask = lambda body: {
            resource["name"]: {**resource, "storageVersionHash": ""}
            for resource in body["resources"]
        }
        for path in (await discover(comparison.own)).keys() - {"/apis/storagemigration.k8s.io/v1"}:
            await comparison.compare(path, Request("GET", path))


@pytest.mark.slow
@pytest.mark.parametrize("example", EXAMPLES, ids=name_example)
async def test_verbs_respond_alike(featured_server: RealApiServer, example: Example) -> None:
    async with compared(featured_server, example.kind.kind) as (comparison, namespace):
        await Scenario(comparison, example, namespace).compare_verbs()


@pytest.mark.slow
@pytest.mark.parametrize("example", EXAMPLES, ids=name_example)
async def test_variants_respond_alike(featured_server: RealApiServer, example: Example) -> None:
    async with compared(featured_server, example.kind.kind) as (comparison, namespace):
        await Scenario(comparison, example, namespace).compare_variants()


@pytest.mark.slow
async def test_reviews_respond_alike(featured_server: RealApiServer) -> None:
    async with compared(featured_server, "reviews") as (comparison, _):
        for path, reviews in REVIEWS.items():
            for review in reviews:
                label = f"{path.rpartition('/')[2]} {json.dumps(review)}"
                await comparison.compare(label, Request("POST", path, review))


@pytest.mark.slow
async def test_warnings_are_alike(featured_server: RealApiServer) -> None:
    async with compared(featured_server, "warnings") as (comparison, namespace):
        for number, example in enumerate(read_examples("warnings.yaml")):
            path = example.kind.path(namespace if example.kind.is_namespaced else "")
            request = Request("POST", f"{path}?dryRun=All", example.build(namespace))
            await comparison.compare(f"{example.kind.kind} {number}", request)
            if not (await comparison.own.exchange(request)).header_values("warning"):
                comparison.differences[example.kind.kind] = ["the example gets no warning"]
