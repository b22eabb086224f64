"""The services' variables are read as systemd reads them."""

import pytest

from decube.installation.environment_file import parse_environment_file


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("# A=no\n; A=no\nno assignment\n  A = one two \t\r\nB=2", "one two"),
        ("A=1\rA=", ""),
        ("A=it's #1", "it's #1"),
        ("A=one,\\\ntwo", "one,two"),
        (r"A=a\ b\\c\ ", "a b\\c "),
        ('A=\'{\n  "key": "a\\nb"\n}\'\nB=2', '{\n  "key": "a\\nb"\n}'),
        (r'A="\$ \" \n"', '$ " \\n'),
        ("A='a' \"b\" c d", "abc d"),
    ],
)
def test_a_value_is_what_the_service_gets(text: str, value: str) -> None:
    """Continued lines and quotes over several lines were cut, so checks saw other settings."""
    variables = parse_environment_file(text)
    assert variables["A"] == value
    assert variables.keys() <= {"A", "B"}
