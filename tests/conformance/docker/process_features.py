"""The generator's features for a service's image, process, confinement, order and updates."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from tests.conformance.docker.projects import REGISTRY, File, as_yaml

if TYPE_CHECKING:
    from random import Random  # noqa: TID251 - with a seed

    from tests.conformance.docker.projects import Model, Project, Service

_SETTINGS: Final[tuple[tuple[Model, ...], ...]] = (
    ({"user": "1000"}, {"user": "app"}, {"user": "1234:5678"}, {"user": "app:staff"}),
    ({"group_add": ["4321"]}, {"group_add": ["audio", "7"]}),
    ({"working_dir": "/scratch"}, {"working_dir": "/not/there"}),
    ({"stdin_open": True}, {"tty": True}, {"stdin_open": True, "tty": True}),
    ({"init": True},),
    ({"read_only": True},),
    (
        {"cap_add": ["NET_ADMIN", "CAP_SYS_PTRACE"]},
        {"cap_drop": ["NET_RAW", "chown"]},
        {"cap_drop": ["ALL"], "cap_add": ["SETUID"]},
        {"cap_drop": ["all"]},
        {"cap_add": ["SYS_ADMIN"]},
        {"privileged": True},
    ),
    ({"security_opt": ["no-new-privileges:true"]}, {"security_opt": ["seccomp=unconfined"]}),
    ({"ulimits": {"nofile": {"soft": 500, "hard": 900}}}, {"ulimits": {"core": 0, "nproc": 9000}}),
    ({"pid": "host"}, {"ipc": "host"}, {"ipc": "private"}),
    ({"runtime": "runc"}, {"platform": "linux/amd64"}),
    (
        {"labels": {"com.example.a[0]": "free text"}, "annotations": {"example.com/b": "c"}},
        {"labels": ["only-a-name"]},
    ),
)
"""Keys that fit every service. It gets at most one entry of each row."""


def _task(random: Random, project: Project, service: Service) -> None:
    if len(project.services) > 1:
        service.is_task = True
        service.section("environment")["PROBE_ROLE"] = "task"
        job = {"deploy": {"mode": "replicated-job"}}
        service.model |= random.choice(({}, {"restart": "no"}, {"restart": "on-failure"}, job))
        service.is_job = "deploy" in service.model


def _replicas(random: Random, _: Project, service: Service) -> None:
    if not service.is_task:
        everywhere = {"deploy": {"mode": "global"}}
        service.model |= random.choice(({"scale": 2}, {"deploy": {"replicas": 2}}, everywhere))


def _settings(random: Random, _: Project, service: Service) -> None:
    for row in _SETTINGS:
        if random.random() < 0.15:
            service.model |= random.choice(row)


def _image(random: Random, _: Project, service: Service) -> None:
    service.image = random.choice(("user", "entrypoint", "moving", "checked"))
    if service.image == "moving":
        service.model["pull_policy"] = "always"
    elif random.random() < 0.3:
        service.model["pull_policy"] = random.choice(("missing", "if_not_present"))


def _build(random: Random, project: Project, service: Service) -> None:
    if "pull_policy" in service.model:
        return
    base = f"FROM {REGISTRY}/{service.image}:1"
    dockerfile = f"{base} AS one\nARG WORD=none\nENV BUILT=$WORD\nFROM one AS two\nENV STAGE=two\n"
    context = f"build-{service.name}"
    build: Model = {"context": context, "args": {"WORD": project.name}}
    build |= random.choice(({}, {"target": "one"}, {"platforms": ["linux/amd64"]}))
    build |= random.choice(({}, {"dockerfile": "Other"}, {"dockerfile_inline": dockerfile}))
    if "dockerfile_inline" in build:
        build["dockerfile_inline"] = dockerfile.replace("$", "$$")
    project.files[f"{context}/{build.get('dockerfile', 'Dockerfile')}"] = File(dockerfile)
    if service.name.islower():  # Docker names the image after it.
        service.model["build"] = build


def _command(random: Random, project: Project, service: Service) -> None:
    project.variables.setdefault("GREETING", "hello")
    service.model |= random.choice(
        (
            {"command": "probe 'two words' $$HOME $$(PROBE)"},
            {"command": ["probe", "", "${GREETING}", "$$$$"]},
            {"entrypoint": ["/bin/probe", "from-the-file"]},
            {"entrypoint": "probe first", "command": ["second"]},
            {"entrypoint": [], "command": ["probe", "alone"]},
            {"entrypoint": ["sh", "-c", 'exec probe "$$PROBE"']},
        )
    )


def _environment(random: Random, project: Project, service: Service) -> None:
    project.variables.setdefault("GREETING", "hello")
    variables = {
        "FILLED": "${GREETING} ${MISSING:-default}",
        "GREETING": None,
        "UNSET": None,
        "EMPTY": "",
        "LINES": "one\ntwo \"'\\ ü",
        "REFERENCE": "$$(PROBE) $$$$",
        "NUMBER": 1.50,
        "dotted.name-1": "a",
        "odd[0]:name": "b",
        "OF_IMAGE": "replaced",
        "HOME": "/scratch",
    }
    chosen = random.sample(sorted(variables), 4)
    service.section("environment").update({name: variables[name] for name in chosen})


def _other_files(random: Random, project: Project, service: Service) -> None:
    key = random.choice(("env_file", "label_file", "extends", "profiles"))
    if key == "env_file":
        project.files["app.env"] = File("PLAIN=a b # comment\nQUOTED='$x'\nexport PROBE=loses\n")
        service.add("env_file", "app.env", {"path": "missing.env", "required": False})
    elif key == "label_file":
        project.files["app.labels"] = File("com.example.team=shop\n")
        service.add("label_file", "app.labels")
    elif key == "extends":
        base = {"services": {"base": {"environment": {"INHERITED": "yes"}}}}
        project.files["base.yaml"] = File(as_yaml(base))
        service.model["extends"] = {"file": "base.yaml", "service": "base"}
    else:
        project.top["version"] = "3.8"
        project.inactive["debugger"] = {"image": f"{REGISTRY}/missing:1", "profiles": ["debug"]}
        service.section("depends_on", "debugger").update(
            condition="service_started", required=False
        )


def _limits(random: Random, _: Project, service: Service) -> None:
    if random.random() < 0.5:
        service.model |= random.choice(({"cpus": 0.5}, {"cpu_quota": 40_000, "cpu_period": 50_000}))
        service.model |= {"mem_limit": "200m", "mem_reservation": "20m", "pids_limit": 100}
    else:
        service.section("deploy")["resources"] = {
            "limits": {"cpus": "0.75", "memory": "150M", "pids": 80},
            "reservations": {"cpus": "0.01", "memory": "10M"},
        }


def _sysctls(random: Random, _: Project, service: Service) -> None:
    if not service.is_on_host and service.model.get("ipc") != "host":
        name = random.choice(("net.core.somaxconn", "net.ipv4.tcp_keepalive_time", "kernel.msgmax"))
        service.model["sysctls"] = {name: 1234}


def _restart(random: Random, _: Project, service: Service) -> None:
    if service.is_task:
        return
    if random.random() < 0.2:
        service.section("deploy")["restart_policy"] = {"condition": "any"}
    else:
        policies = ("always", "always", "unless-stopped", "on-failure", "on-failure:5", "no")
        service.model["restart"] = random.choice(policies)


def _stop(random: Random, _: Project, service: Service) -> None:
    if service.is_task:
        return
    if random.random() < 0.5:
        service.model["stop_signal"] = random.choice(("SIGINT", "SIGUSR1", "QUIT"))
    else:
        service.model["stop_grace_period"] = "2s"
        service.section("environment")["PROBE_ROLE"] = "stubborn"


def _hook(random: Random, _: Project, service: Service) -> None:
    if not service.is_task and service.model["stop_grace_period"] != "2s":
        key = random.choice(("post_start", "pre_stop"))
        service.add(key, {"command": ["probe", "hook", key]})


def _health_check(random: Random, _: Project, service: Service) -> None:
    if service.is_task:
        return
    test = random.choice((["CMD", "probe", "check"], "probe check || exit 1"))
    check = {"test": test, "interval": "1m", "timeout": "30s", "retries": 20}
    check |= {"start_period": "5m", "start_interval": "5s"}
    service.model["healthcheck"] = random.choice((check, check, check, {"disable": True}))


def _dependency(random: Random, project: Project, service: Service) -> None:
    if len(project.services) == 1:
        return
    needed = random.choice(project.services[:-1])
    check = needed.model.get("healthcheck", {})
    condition = "service_started"
    if needed.is_task:
        condition, needed.is_job = "service_completed_successfully", True
    elif "test" in check or (needed.image == "checked" and not check):
        condition = "service_healthy"
    restart = {"restart": True} if random.random() < 0.3 else {}
    service.section("depends_on")[needed.name] = {"condition": condition, **restart}


def _updates(random: Random, _: Project, service: Service) -> None:
    if service.is_task:
        return
    order = random.choice(("start-first", "stop-first"))
    service.section("deploy").update(
        update_config={"order": order, "parallelism": 1, "monitor": "1s"},
        placement={"constraints": ["node.hostname == m1"]},
        labels={"com.example.tier": "web"},
    )


SHAPES: Final = ((0.25, _task), (0.15, _replicas))
FEATURES: Final = (
    (1.0, _settings),
    (0.4, _image),
    (0.08, _build),
    (0.3, _command),
    (0.4, _environment),
    (0.2, _other_files),
    (0.15, _limits),
    (0.1, _sysctls),
    (0.6, _restart),
    (0.12, _stop),
    (0.08, _hook),
    (0.2, _health_check),
    (0.6, _dependency),
    (0.15, _updates),
)
