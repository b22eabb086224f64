"""Tries the cluster of `decube dev --demo`, whose command this is: `VERSION PLATFORM NAME...`.

It leaves a key, a run and a snapshot with the first name. It reads those with the other names,
which earlier clusters have left in the same data directory.
"""  # noqa: INP001 - the interpreter of a release runs it

import base64
import json
import os
import ssl
import subprocess
import sys
from pathlib import Path
from urllib.request import urlopen

import yaml


def main(version: str, platform: str, own: str, *earlier_names: str) -> None:
    """Exit with a message unless everything works."""
    check_versions(version, platform)
    runs = decube("jobs", "runs", "--output", "json")
    for earlier in earlier_names:
        expect("the earlier key", decube("kv", "get", f"/tried/{earlier}"), f"on {earlier}")
        expect("the earlier runs", runs, f'"{earlier}"')
        decube("snapshots", "verify", earlier)

    decube("wait", "deployment/hello", "--for", "condition=Available", "--timeout", "10m")
    greeting = decube("jobs", "run", "greet", f"name={own}", "--wait")
    expect("the job", greeting, f"Hello, {own}")
    decube("kv", "put", f"/tried/{own}", f"on {own}")
    decube("snapshots", "create", own)

    for name in (*earlier_names[-1:], own):
        decube("kv", "put", f"/tried/{name}", "overwritten")
        decube("snapshots", "restore", name, "--yes")
        expect("the restored key", decube("kv", "get", f"/tried/{name}"), f"on {name}")


def check_versions(version: str, platform: str) -> None:
    """Compare the version of the command and of each port."""
    expect("the command", decube("version"), f"decube {version}\n")
    status = json.loads(decube("status", "--output", "json"))
    expect("the status", json.dumps(status), f'"version": "{version}"')
    store = get(f"http://{os.environ['DECUBE_ENDPOINTS']}/version")
    expect("/version of the etcd API", store, f'"decube":"{version}"')
    (entry,) = yaml.safe_load(Path(os.environ["KUBECONFIG"]).read_text())["clusters"]
    authority = base64.b64decode(entry["cluster"]["certificate-authority-data"]).decode()
    kubernetes = get(
        f"{entry['cluster']['server']}/version", ssl.create_default_context(cadata=authority)
    )
    expect("/version of the Kubernetes API", kubernetes, f'"decubeVersion":"{version}"')
    expect("/version of the Kubernetes API", kubernetes, f'"platform":"linux/{platform}"')
    expect("the web page", get(f"{os.environ['DECUBE_ADDRESS']}/"), "DeCube")


def decube(*arguments: str) -> str:
    """Return the output of a command that succeeds."""
    return subprocess.check_output(["decube", *arguments], text=True)


def get(url: str, context: ssl.SSLContext | None = None) -> str:
    """Return the body of a successful response."""
    with urlopen(url, timeout=60, context=context) as response:  # noqa: S310 - the cluster's own
        return str(response.read().decode())


def expect(what: str, output: str, text: str) -> None:
    """Exit unless the output contains the text."""
    if text not in output:
        sys.exit(f"{what} lacks {text!r}: {output[:2000]}")


main(*sys.argv[1:])
