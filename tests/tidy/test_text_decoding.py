"""Bytes become text in `kit.text.decode`, and no other module looks for a byte order mark."""

from __future__ import annotations

from pathlib import Path

SOURCE = Path(__file__).resolve().parents[2] / "src" / "decube"
SPELLINGS = (
    *(
        "bom_utf",
        "codecs.bom",
        "\\ufeff",
        "\\n{byte order",
        "\\xef\\xbb",
        "\\xff\\xfe",
        "\\xfe\\xff",
    ),
    *("detect_encoding", '("utf-8-sig', '="utf-8-sig', "utf_8_sig", 'decode("utf-16'),
)
EXCEPTIONS = {
    "agent/pods/static_pods.py": "the mark is part of the uids of running pods",
    "applications/compose/env_files.py": "names the encoding of a file that the loader reads",
    "cli/jobs/secrets.py": "stores UTF-8 byte for byte",
    "config/parsers.py": "gets variables, which are text already",
    "jobs/definitions/step_items.py": "gets outputs and arguments, which are text already",
    "jobs/notifications/delivery.py": "gets a stored secret",
    "jobs/sources/credentials.py": "gets strings of a JSON body",
    "kit/crypto/certificates.py": "names the encoding of a file that TLS libraries read",
    "kit/documents/yaml_parser.py": "YAML allows a mark before each document",
    "serving/rest/bodies.py": "names the encoding in an error",
}
"""The modules that use `BYTE_ORDER_MARK` or `encoding_of`, and why `decode` is not enough."""


def test_only_one_module_handles_byte_order_marks() -> None:
    modules = {str(path.relative_to(SOURCE)): path.read_text() for path in SOURCE.rglob("*.py")}
    del modules["kit/text.py"]
    for name, code in modules.items():
        lowercase = code.lower()
        assert not [text for text in SPELLINGS if text in lowercase], f"{name}: use kit.text.decode"
    users = {
        name
        for name, code in modules.items()
        if "BYTE_ORDER_MARK" in code or " encoding_of(" in code
    }
    assert users == EXCEPTIONS.keys(), "use kit.text.decode or read_text"
