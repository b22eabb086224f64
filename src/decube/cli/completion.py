"""`decube completion`: scripts that complete commands, options, names and ids."""

from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final, Literal

from decube.cli.orchestrator import OBJECT_COMMANDS
from decube.cli.parsing.declarations import App, Parameter
from decube.kit.errors import Invalid

if TYPE_CHECKING:
    import cyclopts

Shell = Literal["bash", "zsh", "fish"]

app = App(name="completion", help="Print or install shell completion.")

_WITH_NAMES: Final = (
    *("pods", "jobs", "leases", "snapshots", "cluster", "access"),
    *sorted(OBJECT_COMMANDS),
)
# Each script first asks for names and ids, and else completes commands and options.
_BASH: Final = r"""
_decube_with_names() {
  local line="${COMP_LINE:0:COMP_POINT}" program="${COMP_WORDS[0]/#\~/$HOME}" name
  COMPREPLY=()
  case "$line" in
    @PATTERNS@)
      while IFS= read -r name; do
        COMPREPLY+=("$name")
      done < <("$program" __complete bash "$line" 2>/dev/null)
      ;;
  esac
  [[ ${#COMPREPLY[@]} -gt 0 ]] || _decube "$@"
}

complete -F _decube_with_names decube
"""
_ZSH: Final = r"""
_cyclopts_decube() {
  local -a lines names shown
  local line
  if (( ${words[(I)(@NOUNS@)]} )); then
    lines=("${(@f)$("${(Q)~words[1]}" __complete words "${(@Q)words[2,CURRENT]}" 2>/dev/null)}")
    for line in $lines; do
      names+=("${line%%$'\t'*}")
      shown+=("${line/$'\t'/  -- }")
    done
    if (( $#names )); then
      compset -P '--*='
      compadd -l -d shown -a names
      return
    fi
  fi
  _decube_commands "$@"
}

if [[ "$funcstack[1]" == "_cyclopts_decube" ]]; then
  _cyclopts_decube "$@"
else
  compdef _cyclopts_decube decube
fi
"""
_FISH: Final = r"""
function __fish_decube_names
    set -l words (commandline -opc)
    set -l current (commandline -ct)
    $words[1] __complete words $words[2..-1] "$current" 2>/dev/null
end

complete -c decube -f \
    -n 'string match -qr "@NOUNS@" -- (commandline -pc)' \
    -a '(__fish_decube_names)'
complete -c decube -s n -l namespace -x -a '(__fish_decube_names)'
"""


def completion_script(shell: Shell) -> str:
    """Return the completion script of a shell."""
    script: str = _all_commands().generate_completion(shell=shell)
    if shell == "zsh":
        return script.replace(
            "_cyclopts_decube()", "_decube_commands()"
        ) + _insert_dynamic_completion(_ZSH)
    return script + _insert_dynamic_completion(_BASH if shell == "bash" else _FISH)


def _all_commands() -> "cyclopts.App":
    from decube.cli.command_list import app as root
    from decube.cli.parsing.cyclopts_app import to_cyclopts

    return to_cyclopts(root)


def _insert_dynamic_completion(script: str) -> str:
    """Insert the commands that have dynamic completion into a shell script."""
    patterns = "|".join(rf"*{name}\ *" for name in _WITH_NAMES)
    return script.replace("@PATTERNS@", patterns).replace("@NOUNS@", "|".join(_WITH_NAMES))


@app.command(name="print")
def print_script(shell: Shell | None = None, /) -> None:
    """Print the completion script of a shell, by default of the current one.

    For example:

        decube completion print bash > /etc/bash_completion.d/decube
        source <(decube completion print zsh)
    """
    print(completion_script(_detect_shell(shell)))


@app.command
def install(
    shell: Shell | None = None,
    /,
    *,
    startup: Annotated[bool, Parameter(help="Also load it from the shell's start-up file.")] = True,
) -> None:
    """Install the completion script for this user, by default for the current shell.

    For example:

        decube completion install
        decube completion install zsh --no-startup
    """
    detected = _detect_shell(shell)
    path: Path = _all_commands().install_completion(shell=detected, add_to_startup=startup)
    path.write_text(completion_script(detected), encoding="utf-8")
    print(f"{path} written: open a new shell to use it")


def _detect_shell(shell: Shell | None) -> Shell:
    from cyclopts.completion.detect import ShellDetectionError, detect_shell

    if shell is not None:
        return shell
    try:
        detected = detect_shell()
    except ShellDetectionError as error:
        raise Invalid("cannot detect the shell: name bash, zsh or fish") from error
    if detected not in ("bash", "zsh", "fish"):
        raise Invalid(f"there is no completion for {detected}: name bash, zsh or fish")
    return detected
