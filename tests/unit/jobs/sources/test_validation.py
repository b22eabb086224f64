"""What a source accepts as its URL, ref and credential, and as the files of a commit."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from decube.jobs.definitions.step_jobs import read_step_jobs
from decube.jobs.runs.dispatch.matching import required_features
from decube.jobs.scripts import Script, unpack_scripts
from decube.jobs.sources.contents import Contents, read_contents
from decube.jobs.sources.credentials import select_credential
from decube.jobs.sources.git import Tree
from decube.jobs.sources.types import Source, SourceSpec
from decube.jobs.sources.urls import parse_git_url, validate_ref
from decube.jobs.types import Job, JobSpec, Origin, Step
from decube.kit.errors import Invalid
from decube.model.metadata import ObjectMeta
from decube.model.names import Name

JOB = "name: a\ncommand:\n  - echo\n  - 1.10\ndescription: größe\n"
IN_POD = "requires: {runtime: kubernetes}"
SOURCE = Source(ObjectMeta(name=Name("shop/ops")), SourceSpec())


def contents_of(files: dict[str, bytes]) -> Contents:
    return read_contents(SOURCE, Tree([Script(*file) for file in files.items()], {}))


@pytest.mark.parametrize(
    ("url", "host", "port"),
    [
        ("https://Git.Example.com/a/b.git", "git.example.com", 443),
        ("https://[2001:db8::1]:8443/~ada/_git/My%20Jobs", "2001:db8::1", 8443),
        ("ssh://git@example.com:2222/a.git", "example.com", 2222),
        ("git@example.com:shop/ops.git", "example.com", 22),
    ],
)
def test_the_usual_urls_are_accepted(url: str, host: str, port: int) -> None:
    assert parse_git_url(url)[2:] == (host, port)


@pytest.mark.parametrize(
    "url",
    [
        *("", "/srv/ops.git", "../ops", "file:///srv/ops.git", "ext::true", "git://example.com/a"),
        *("--version", "ssh://git@-v/a", "ssh://example.com/a", "git@example.com:-a"),
        *("https://example.com/a\n", "https://example.com:0/a", "https://example.com\\.org/a"),
        *("https://ada:hunter2@example.com/a", "https://example.com/a?token=hunter2"),
    ],
)
def test_other_urls_are_rejected_without_being_repeated(url: str) -> None:
    with pytest.raises(Invalid) as rejected:
        parse_git_url(url)
    assert "hunter2" not in rejected.value.message


@pytest.mark.parametrize("ref", ["--all", "+main", "a:b", "main^", "v*", "a b", "a\n", "a..b"])
def test_a_ref_is_neither_an_option_nor_a_refspec(ref: str) -> None:
    with pytest.raises(Invalid, match="not a branch"):
        validate_ref(ref)


@pytest.mark.parametrize(
    ("url", "token", "key", "cause"),
    [
        ("http://example.com/a", "token", "", "unencrypted"),
        ("https://example.com/a", "two\nlines", "", "not one line"),
        ("https://example.com/a", "", "key", "ssh_key has no use"),
        ("git@example.com:a", "", "", "needs ssh_key"),
        ("git@example.com:a", "", "ssh-ed25519 AAAA", "not a private key"),
    ],
)
def test_a_credential_must_fit_its_url(url: str, token: str, key: str, cause: str) -> None:
    known = "" if url.startswith("http") else "example.com ssh-ed25519 AAAA"
    with pytest.raises(Invalid, match=cause):
        select_credential(SourceSpec(url=url, known_hosts=known), token, key)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("line_end", ["\n", "\r\n"])
def test_encodings_and_line_ends_give_the_same_job(encoding: str, line_end: str) -> None:
    spec = contents_of({"a.yaml": JOB.replace("\n", line_end).encode(encoding)}).jobs["shop/a"].spec
    assert (spec.command, spec.description) == (("echo", "1.10"), "größe")


def test_another_encoding_is_named() -> None:
    with pytest.raises(Invalid, match=r"a\.yaml .* line 5 is not valid UTF-8"):
        contents_of({"a.yaml": JOB.encode("latin-1")})


def test_hidden_and_nested_yaml_files_are_scripts() -> None:
    scripts = {".gitlab-ci.yml": b"[", "chart/values.yaml": b"\xff\r\n"}
    contents = contents_of({"a.yaml": JOB.encode(), **scripts})
    assert contents.scripts is not None
    unpacked = unpack_scripts(contents.scripts, contents.archive)
    assert {script.name: script.content for script in unpacked} == scripts


def test_a_linked_definition_does_not_count_as_removed() -> None:
    tree = Tree([Script("a.yaml", JOB.encode())], {"b.yaml": "a symbolic link"})
    with pytest.raises(Invalid, match=r"b\.yaml is a symbolic link"):
        read_contents(SOURCE, tree)


def test_a_linked_directory_of_definitions_is_not_pruned() -> None:
    """Its jobs were deleted with their secrets."""
    tree = Tree([Script("a/job.yaml", JOB.encode())], {"b": "a submodule", ".c": "a submodule"})
    spec = SourceSpec(definitions=("*/job.yaml",))
    assert read_contents(Source(SOURCE.metadata, spec), tree).jobs.keys() == {"shop/a"}
    with pytest.raises(Invalid, match=r"^b is a submodule, .* can hide definitions"):
        read_contents(Source(SOURCE.metadata, replace(spec, prune=True)), tree)


@pytest.mark.parametrize(
    ("job", "location"),
    [
        (f"command: [a]\n{IN_POD}", "a.yaml, job a"),
        (f"steps: [{{name: s, command: [a], {IN_POD}}}]", "a.yaml, job a: step s"),
        (f"steps: [{{name: s, command: [a]}}]\n{IN_POD}", "a.yaml, job a: step s"),
    ],
)
def test_a_commit_with_scripts_cannot_require_kubernetes(job: str, location: str) -> None:
    """The job ran without them."""
    files = {"a.yaml": f"name: a\n{job}".encode()}
    assert contents_of(files).jobs
    with pytest.raises(Invalid) as rejected:
        contents_of(files | {"a.sh": b"true"})
    assert rejected.value.message.startswith(f"{location}: the runtime kubernetes cannot get")


@pytest.mark.parametrize(
    "named", [JobSpec(command=("a",)), JobSpec(steps=(Step(name="s", command=("a",)),))]
)
async def test_a_workflow_cannot_move_a_job_with_scripts_to_kubernetes(named: JobSpec) -> None:
    origin = Origin(
        "ops", "0" * 40, "a.yaml", contents_of({"a.yaml": JOB.encode(), "b": b""}).scripts
    )

    async def get(name: str) -> Job:
        return Job(ObjectMeta(name=Name(name)), named, origin=origin)

    flow = JobSpec(steps=(Step(name="first", job="a"),), requires={"runtime": "kubernetes"})
    with pytest.raises(Invalid, match="the runtime kubernetes cannot get"):
        await read_step_jobs("flow", flow, get)
    assert required_features(flow, (), (), origin) == ("scripts",)
