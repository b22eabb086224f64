"""`decube jobs`: publishing, reading and secrets, with the flags and texts of Octavius."""

from __future__ import annotations

import json
import shlex
from typing import TYPE_CHECKING

import pytest
import yaml
from tests.support.cli import InnerCli
from tests.support.node import NodeProcess
from tests.support.users import logged_in, role_of

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path


pytestmark = pytest.mark.role("admin")
METADATA = {
    "name": "hello-friend",
    "description": "Greets a friend",
    "image_name": "octavius/hello",
    "env_vars": {
        "secrets": [{"name": "KEY", "description": "A key"}],
        "args": [
            {"name": "name", "description": "Whom to greet", "required": True},
            {"name": "greeting", "default": "Hello: you", "choices": ["Hello: you", "Hi"]},
        ],
    },
}


@pytest.fixture
def decube(running: NodeProcess, request: pytest.FixtureRequest) -> InnerCli:
    """Return a user of a server without jobs."""
    cli = logged_in(running, role_of(request))
    names = cli("jobs", "list", "-o", "name").stdout.split()
    if names:
        assert cli("jobs", "delete", *names).returncode == 0
    return cli


@pytest.fixture
def metadata(tmp_path: Path) -> Path:
    file = tmp_path / "metadata.json"
    # As Windows' editor saves it.
    file.write_bytes(json.dumps(METADATA, indent=2).replace("\n", "\r\n").encode("utf-16"))
    return file


def test_the_commands_of_octavius_work(decube: InnerCli, metadata: Path) -> None:
    assert decube("jobs", "list").stdout == "No jobs available\n"
    created = decube("jobs", "create", "--job-path", str(metadata))
    assert (created.returncode, created.stderr) == (0, "")
    assert created.stdout == "Creating a new job.\nhello-friend job created\n"
    again = decube("jobs", "create", "--job-path", str(metadata))
    assert again.returncode == 4
    assert "`decube jobs update` replaces" in again.stderr
    assert decube("jobs", "list").stdout == "hello-friend\n"
    described = decube("jobs", "describe", "--job-name", "hello-friend").stdout
    assert described.startswith("Job name: hello-friend\nJob Description: Greets a friend\n")
    assert "Usage with arguments : \n" in described
    lines = [line.split()[0] for line in described.splitlines() if "YES" in line or "NO" in line]
    assert lines == ["name", "greeting"]
    missing = decube("jobs", "describe", "--job-name", "absent")
    assert (missing.returncode, missing.stdout) == (3, "")


def test_describe_shows_every_setting_of_a_job(decube: InnerCli) -> None:
    """Receivers, limits, retries and labels were only in `-o yaml`."""
    job = """
        name: full
        command: ["true"]
        labels: {database: orders}
        requires: {zone: a}
        timeout_seconds: 0
        retries: {max: 2, exit_codes: [3, 4]}
        max_running_by_label: {database: 1}
        outputs: [A, B]
        notify: [{type: mail, to: ops@example.test, when: failure}, {type: mail, to: a@b.test}]
    """
    assert decube("jobs", "create", "-f", "-", typed=job).returncode == 0
    assert decube("jobs", "describe", "full").stdout.splitlines()[2:-2] == [
        "Command: true",
        "Requires: zone=a",
        "Timeout seconds: no limit",
        "On lost: fail",
        "Retries: max=2, exit_codes=[3, 4]",
        "Outputs: A, B",
        "Notify: type=mail, to=ops@example.test, when=failure",
        "Notify: type=mail, to=a@b.test",
        "Priority: 50",
        "Max running by label: database=1",
        "Labels: database=orders",
    ]


@pytest.mark.parametrize(
    "command",
    ["run helo", "describe helo", "schedule create a helo --cron @daily"],
)
def test_a_misspelled_job_leads_to_the_list_of_jobs(decube: InnerCli, command: str) -> None:
    """The only hint was about pods, or Kubernetes' Jobs."""
    done = decube("jobs", *command.split())
    assert done.returncode == 3
    assert done.stderr.startswith("decube: job helo not found\n  `decube jobs list` shows")


def test_a_job_can_be_named_as_its_list_prints_it(decube: InnerCli) -> None:
    """Commands that start runs rejected `job/NAME`, and a list of runs was empty."""
    decube("jobs", "create", "-f", "-", typed='{name: listed, command: ["true"]}')
    job = decube("jobs", "list", "-o", "name").stdout.strip()
    for command in (
        f"run {job}",
        f"execute --job-name {job}",
        f"schedule create listed {job} --cron @yearly",
        f"triggers create listed {job}",
        f"triggers update listed {job}",
    ):
        done = decube("jobs", *command.split())
        assert done.returncode == 0, done.stderr
    assert len(decube("jobs", "runs", "--job", job, "-o", "name").stdout.split()) == 2


def test_what_describe_prints_can_be_changed_and_sent_back(
    decube: InnerCli, metadata: Path
) -> None:
    decube("jobs", "create", "-f", str(metadata))
    text = decube("jobs", "describe", "hello-friend", "-o", "yaml").stdout
    changed = decube("jobs", "update", "-f", "-", typed=text.replace("a friend", "Ann"))
    assert (changed.returncode, changed.stdout) == (0, "hello-friend job updated\n")
    again = decube("jobs", "update", "-f", "-", typed=text)
    assert again.returncode == 5  # another version by now
    assert "Greets Ann" in decube("jobs", "list", "--long").stdout
    assert decube("jobs", "delete", "hello-friend", "absent").returncode == 3


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("name: a\ncomand: [x]", "unknown field 'comand': did you mean command?"),
        ("name: a\ntimeout_seconds: 2026-01-31", "timeout_seconds has 2026-01-31"),
        ("name: a\nname: b", 'the key "name" is there twice'),
        ("command: [x]", "name is missing"),
        ("- a", "does not contain a job"),
    ],
)
def test_a_wrong_file_is_explained(decube: InnerCli, text: str, reason: str) -> None:
    rejected = decube("jobs", "create", "-f", "-", typed=text)
    assert rejected.returncode == 2
    assert reason in rejected.stderr


def test_a_template_has_the_parameters_with_their_descriptions(
    decube: InnerCli, metadata: Path, tmp_path: Path
) -> None:
    decube("jobs", "create", "-f", str(metadata))
    file = tmp_path / "values.yaml"
    assert decube("jobs", "template", "hello-friend", str(file)).returncode == 0
    assert "# Whom to greet\n# (required)\nname:\n" in file.read_text()
    assert yaml.safe_load(file.read_text()) == {"name": None, "greeting": "Hello: you"}
    assert decube("jobs", "template", "hello-friend", str(file)).returncode == 4


def test_the_value_of_a_secret_is_never_shown(
    decube: InnerCli, metadata: Path, running: NodeProcess
) -> None:
    decube("jobs", "create", "-f", str(metadata))
    done = decube("jobs", "secrets", "set", "hello-friend", "KEY", typed="horse\n")
    assert (done.returncode, done.stdout) == (0, "secret/KEY set\n")
    code, shown = decube.on_a_terminal(
        "jobs", "secrets", "set", "hello-friend", "KEY", typed="battery\n", after="Value of KEY: "
    )
    assert code == 0
    assert "battery" not in shown
    listed = decube("jobs", "secrets", "list", "hello-friend")
    assert listed.stdout.splitlines()[1].split() == ["KEY", "yes", "A", "key"]
    assert decube("jobs", "secrets", "rotate").stdout == "0 encrypted again\n"
    assert decube("jobs", "secrets", "remove", "hello-friend", "KEY").returncode == 0
    assert decube("jobs", "secrets", "remove", "hello-friend", "KEY").returncode == 3
    wrong = decube("jobs", "secrets", "set", "hello-friend", "name", typed="horse")
    assert wrong.returncode == 2
    for text in (wrong.stderr, running.log.read_text()):
        assert "horse" not in text


def test_a_secret_can_be_typed_or_come_from_a_windows_file(
    decube: InnerCli, metadata: Path, tmp_path: Path
) -> None:
    """Ctrl-D printed a traceback, and the byte-order mark of a file became part of the secret."""
    decube("jobs", "create", "-f", str(metadata))
    command = ("jobs", "secrets", "set", "hello-friend", "KEY")
    code, shown = decube.on_a_terminal(*command, typed="\x04", after="Value of KEY: ")
    assert code == 2
    assert "must have 1 to 32768 bytes" in shown
    file = tmp_path / "key.txt"
    file.write_bytes("\ufeff\r\n".encode())
    assert "must have 1 to 32768 bytes" in decube(*command, "-f", str(file)).stderr
    file.write_bytes("horse\r\n".encode("utf-16"))
    assert decube(*command, "-f", str(file)).returncode == 0


def test_one_absent_run_does_not_keep_others_from_being_cancelled(
    decube: InnerCli, metadata: Path
) -> None:
    """The command stopped at the first run that did not exist, and the others continued."""
    decube("jobs", "create", "-f", str(metadata))
    queued = decube("jobs", "run", "hello-friend", "name=Ann")
    assert "it waits: no executor is connected: start one" in queued.stderr
    run = queued.stdout.strip()
    done = decube("jobs", "cancel", "1851234567890123456", f"run/{run}")
    assert (done.stdout, done.returncode) == (f"run/{run} is cancelled\n", 3)
    assert "1851234567890123456 not found" in done.stderr


def test_several_runs_are_separate_yaml_documents(decube: InnerCli, metadata: Path) -> None:
    """They were one mapping with each key twice, of which parsers kept the last run."""
    decube("jobs", "create", "-f", str(metadata))
    runs = [decube("jobs", "run", "hello-friend", "name=Ann").stdout.strip() for _ in range(2)]
    for command in ("cancel", "retry"):
        printed = yaml.safe_load_all(decube("jobs", command, *runs, "-o", "yaml").stdout)
        assert len({run["id"] for run in printed}) == 2


@pytest.mark.parametrize(
    ("command", "typed", "code", "message"),
    [
        ("jobs run hello-friend --upload f=~no-user.csv", "", 2, "cannot read ~no-user.csv"),
        ("jobs secrets set hello-friend KEY --file ~no-user", "", 2, "/~no-user: no such file"),
        ("jobs list --token-file ~no-user", "", 2, "/~no-user: no such file"),
        ("jobs list --address unix:~no-user/rest.sock", "", 7, "cannot reach unix:~no-user"),
        ("jobs list --address 127.0.0..1:1", "", 2, "is not an address"),
        ("jobs list --address 127.0.0.1:1/ü", "", 2, "is not an address"),
        ("jobs config --cp-host 127.0.0.1:1 --time-out=-1", "", 2, "from 0 to 86400"),
        ("access apply -f -", "kind: [Role]", 2, "kind has to be one of"),
        ("access apply -f -", "{kind: Role, metadata: {name: ''}}", 2, "name is required"),
    ],
)
@pytest.mark.role("cluster-admin")
def test_odd_input_is_explained(
    decube: InnerCli, command: str, typed: str, code: int, message: str
) -> None:
    """Most ended with a traceback, and the timeout was stored and then failed each command."""
    job = "{name: hello-friend, command: [a], env_vars: {args: [{name: f, type: file}]}}"
    decube("jobs", "create", "-f", "-", typed=job)
    done = decube(*command.split(), typed=typed)
    assert (done.returncode, message in done.stderr) == (code, True), done.stderr


@pytest.mark.role("cluster-admin")
def test_a_token_for_less_than_a_second_expires(decube: InnerCli) -> None:
    """The time was rounded to 0, which means never."""
    create = ("access", "tokens", "create", "ada", "-o", "json")
    assert json.loads(decube(*create, "--expires=400ms").stdout)["expires_at"]
    assert decube(*create, "--expires=-400ms").returncode == 2


def test_values_of_others_cannot_control_the_terminal(decube: InnerCli, tmp_path: Path) -> None:
    """The argument of a run could clear the screen of an administrator, or add a false line."""
    file = tmp_path / "job.json"
    job = {"name": "shown", "description": "one\ntwo\x1b[2J", "command": ["true"]}
    file.write_text(json.dumps(job | {"env_vars": {"args": [{"name": "x"}]}}))
    decube("jobs", "create", "-f", str(file))
    run = decube("jobs", "run", "shown", "x=\x1b[2J\nstate: SUCCEEDED").stdout.strip()
    assert r"x=\x1b[2J\nstate: SUCCEEDED" in decube("jobs", "status", run).stdout
    described = decube("jobs", "describe", "shown").stdout
    assert "Job Description: one\ntwo\\x1b[2J\nCommand: true\n" in described


def test_a_hyphen_means_standard_input(decube: InnerCli, metadata: Path) -> None:
    """It was rejected as an unknown option, although the help names it."""
    decube("jobs", "create", "-f", str(metadata))
    template = decube("jobs", "template", "hello-friend")
    assert "\nname:\n" in template.stdout
    values = template.stdout.replace("name:", "name: Ann")
    run = decube("jobs", "run", "hello-friend", "-f", "-", typed=values)
    assert "name=Ann" in decube("jobs", "status", run.stdout.strip()).stdout
    secret = ("jobs", "secrets", "set", "hello-friend", "KEY", "-f", "-")
    assert decube(*secret, typed="horse").returncode == 0


def test_a_misspelled_state_is_rejected(decube: InnerCli) -> None:
    """An empty list looked as if there were no such runs."""
    done = decube("jobs", "runs", "--state", "succeded")
    assert done.returncode == 2
    assert "use PENDING, ASSIGNED, RUNNING, SUCCEEDED" in done.stderr
    assert decube("jobs", "runs", "--state", "timed_out").returncode == 0


def test_a_timeout_above_a_day_is_lowered(tmp_path: Path) -> None:
    decube = InnerCli({"XDG_CONFIG_HOME": str(tmp_path)}, reason="it needs no server")
    done = decube("jobs", "config", "--cp-host", "127.0.0.1:1", "--time-out", "100000")
    assert (done.returncode, "lowered to a day" in done.stderr) == (0, True)
    assert "SECS: 86400" in (tmp_path / "decube" / "octavius_client.yaml").read_text()


def test_the_forms_of_an_earlier_release_work_with_warnings(
    decube: InnerCli, tmp_path: Path
) -> None:
    job = "{name: old, command: [a], timeout_seconds: 0600, env_vars: {secrets: [{name: KEY}]}}"
    (file := tmp_path / "token").write_text("horse\n")
    for command, warning in (
        ("create -f -", "0600 is read as 384"),
        (f"secrets set old KEY --file {file}", "without the file's line break"),
        (f"secrets set old KEY --file {file} --exact", ""),
        ("schedule create old old --cron '*/90 * 1 1 *'", "has a step above 60"),
        ("schedule remove old", ""),
        ("delete old", ""),
    ):
        done = decube("jobs", *shlex.split(command), typed=job)
        assert (done.returncode, bool(done.stderr)) == (0, bool(warning)), done.stderr
        assert warning in done.stderr


@pytest.fixture(scope="module")
def open_node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    """Start a server without access control, whose jobs are only for its owner."""
    with NodeProcess(tmp_path_factory.mktemp("open")) as process:
        process.ensure_started()
        yield process


def test_the_client_file_of_octavius_selects_the_server(
    open_node: NodeProcess, tmp_path: Path
) -> None:
    decube = InnerCli({"XDG_CONFIG_HOME": str(tmp_path)}, reason="Octavius has no login")
    arguments = ("jobs", "config", "--cp-host", open_node.rest_address, "--time-out", "5")
    done = decube(*arguments)
    assert done.stdout == "Octavius client configured successfully.\n"
    assert decube("jobs", "list").returncode == 0
    assert '"" is not an address' in decube("jobs", "config", "--cp-host", "", "--yes").stderr
    assert decube(*arguments, typed="n\n").returncode == 2
    assert decube(*arguments, typed="Y\n").returncode == 0
    file = tmp_path / "decube" / "octavius_client.yaml"
    assert file.stat().st_mode & 0o777 == 0o600
    file.write_text("EMAIL_ID: ada@example.com\nCONNECTION_TIMEOUT_SECS: 10\n")
    missing = decube("jobs", "list")
    assert missing.returncode == 2
    assert "mandatory config CP_HOST is missing" in missing.stderr
    decube.environment["CP_HOST"] = open_node.rest_address
    assert decube("jobs", "list").returncode == 0


def test_a_given_token_is_the_one_that_is_sent(open_node: NodeProcess, tmp_path: Path) -> None:
    """The owner's commands ignored it, and used the token in the data directory."""
    decube = InnerCli(
        {"DECUBE_ADDRESS": open_node.rest_address, "XDG_CONFIG_HOME": str(tmp_path / "config")},
        reason="it is about the owner's token",
    )
    file = tmp_path / "token"
    file.write_text("wrong")
    rejected = decube("jobs", "list", "--token-file", str(file))
    assert rejected.returncode == 10
    assert "leave out --token-file, DECUBE_TOKEN or ACCESS_TOKEN" in rejected.stderr
    assert decube.with_variables(DECUBE_TOKEN=file.read_text())("jobs", "list").returncode == 10
    octavius = decube.with_variables(CP_HOST=open_node.rest_address, ACCESS_TOKEN=file.read_text())
    del octavius.environment["DECUBE_ADDRESS"]
    assert octavius("jobs", "list").returncode == 10
    octavius.environment |= {"ACCESS_TOKEN": "two\nlines"}
    assert "ACCESS_TOKEN has no token, or more than one" in octavius("jobs", "list").stderr
    octavius.environment["ACCESS_TOKEN"] = (open_node.directory / "data/local-token").read_text()
    assert octavius("jobs", "list").returncode == 0


def test_names_of_jobs_are_completed(decube: InnerCli, metadata: Path) -> None:
    decube("jobs", "create", "-f", str(metadata))
    for words in (
        ("jobs", "describe", "he"),
        ("jobs", "describe", "--job-name", ""),
        ("jobs", "secrets", "set", ""),
    ):
        found = decube("__complete", "words", *words).stdout
        assert found == "hello-friend\tGreets a friend\n", words
