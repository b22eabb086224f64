"""The format of a file with secrets: one on each line, the current one first. Pure.

People save a secret together with a title, a URL or notes, which must never become a secret. But
earlier secrets can have any form. So a line is *confirmed* only if it looks like a generated
secret, is the only one, or follows the comment `# secret`. The others are *unconfirmed*: they
decrypt what they have encrypted, and one stays current where it already is.

    DeCube production          unconfirmed
    5f0c1d2e...                confirmed, so it is current
    # secret
    correct horse battery      confirmed
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.kit.crypto.encryption import SECRET_BYTES_MIN

if TYPE_CHECKING:
    from collections.abc import Callable

MARKER: Final = "# secret"
CONFIRM_HINT: Final = (
    f"a secret has {SECRET_BYTES_MIN} or more random characters and no spaces, or follows a line "
    f'"{MARKER}"; start other lines with #'
)
_TOKEN: Final = re.compile(rf"[!-~]{{{SECRET_BYTES_MIN},}}")
_WORD: Final = re.compile(r"[A-Za-z]?[a-z]{3,20}|[A-Z]{4,20}")
_HEXADECIMAL: Final = re.compile(r"[0-9a-f-]+", re.IGNORECASE)
_CAMEL_CASE: Final = re.compile(r"(?:[A-Z][a-z]{1,20}){3,}[0-9]*")
_SEPARATORS: Final = re.compile(r"[-_.:/@=,;]")
_LABEL_OR_QUOTES: Final = re.compile(r"[A-Za-z_]{4,}[:=,;].{16,}|\".*\"|'.*'")


class SecretLines(NamedTuple):
    """The lines of a file in their order, and which of them may be something else."""

    lines: tuple[str, ...] = ()
    unconfirmed: frozenset[str] = frozenset()

    @property
    def confirmed(self) -> tuple[str, ...]:
        """The secrets, the current one first."""
        return tuple(line for line in self.lines if line not in self.unconfirmed)

    @property
    def skipped(self) -> bool:
        """Whether the first line is not the current secret, as its writer may expect."""
        return bool(self.lines) and self.lines[0] in self.unconfirmed

    def confirming(self, is_in_use: Callable[[str], bool]) -> SecretLines:
        """Confirm the lines that already serve as a secret."""
        unconfirmed = frozenset(line for line in self.unconfirmed if not is_in_use(line))
        return SecretLines(self.lines, unconfirmed)

    def after(self, *secrets: str) -> SecretLines:
        """Put confirmed secrets before these lines."""
        lines = tuple(dict.fromkeys((*secrets, *self.lines)))
        return SecretLines(lines, self.unconfirmed.difference(secrets))

    def followed_by(self, other: SecretLines) -> SecretLines:
        """Append the additional lines of another file."""
        lines = tuple(dict.fromkeys((*self.lines, *other.lines)))
        return SecretLines(lines, frozenset(lines).difference(self.confirmed, other.confirmed))

    def format(self) -> str:
        """Return the text that `parse_lines` reads as these lines."""
        text = []
        for line in self.lines:
            if line not in self.unconfirmed and not looks_like_secret(line):
                text.append(MARKER)
            text.append(re.sub("^#", r"\\#", line))
        return "".join(f"{line}\n" for line in text)


def looks_like_secret(line: str) -> bool:
    """Return whether a line is plausibly generated, and no title, name, URL or `KEY=value`."""
    if not _TOKEN.fullmatch(line) or _LABEL_OR_QUOTES.fullmatch(line):
        return False
    if _HEXADECIMAL.fullmatch(line):
        return len(line.replace("-", "")) >= SECRET_BYTES_MIN
    words = [piece for piece in _SEPARATORS.split(line) if _WORD.fullmatch(piece)]
    is_rule = not any(character.isalnum() for character in line)
    return len(words) <= 1 and not is_rule and not _CAMEL_CASE.fullmatch(line)


def parse_lines(text: str, *, confirms_only_line: bool = True) -> SecretLines:
    """Return the lines that are neither empty nor comments."""
    if len(text.split()) == 1:
        text = re.sub("^#", r"\\#", text.strip())  # a generated password can start with #
    is_confirmed: dict[str, bool] = {}
    previous, may_hide_secret = "", False
    for line in filter(None, map(str.strip, text.splitlines())):
        if not line.startswith("#"):
            secret = re.sub(r"^\\#", "#", line)
            is_chosen = previous.lower() == MARKER or is_confirmed.get(secret, False)
            is_confirmed[secret] = is_chosen or looks_like_secret(secret)
        elif looks_like_secret(line):
            may_hide_secret = True  # so the only other line can be its title
        previous = line
    if len(is_confirmed) == 1 and confirms_only_line and not may_hide_secret:
        return SecretLines(tuple(is_confirmed))
    unconfirmed = frozenset(line for line, confirmed in is_confirmed.items() if not confirmed)
    return SecretLines(tuple(is_confirmed), unconfirmed)
