"""`decube completion`: scripts that complete commands, options, names and ids.

The scripts ask `decube __complete` for every candidate, so they stay valid after an upgrade.
Without candidates they complete files.
"""

from typing import Annotated, Final, Literal

from cyclopts import App, Parameter

from decube.kit.errors import Invalid

Shell = Literal["bash", "zsh", "fish"]

app = App(name="completion", help="Print or install shell completion.", version_flags=[])

_BASH: Final = r"""# Completion of decube for bash
_decube() {
  local line="${COMP_LINE:0:COMP_POINT}" program="${COMP_WORDS[0]/#\~/$HOME}" candidate
  COMPREPLY=()
  while IFS= read -r candidate; do
    COMPREPLY+=("$candidate")
  done < <("$program" __complete bash "$line" 2>/dev/null)
}

complete -o default -F _decube decube
"""
# The function has the name of the file that `install` writes.
_ZSH: Final = r"""#compdef decube
_cyclopts_decube() {
  local -a lines names shown
  local line
  lines=("${(@f)$("${(Q)~words[1]}" __complete words "${(@Q)words[2,CURRENT]}" 2>/dev/null)}")
  for line in $lines; do
    names+=("${line%%$'\t'*}")
    shown+=("${line/$'\t'/  -- }")
  done
  compset -P '--*='
  if (( $#names )); then
    compadd -l -d shown -a names
  else
    _files
  fi
}

if [[ "$funcstack[1]" == "_cyclopts_decube" ]]; then
  _cyclopts_decube "$@"
else
  compdef _cyclopts_decube decube
fi
"""
_FISH: Final = r"""# Completion of decube for fish
function __fish_decube_has_candidates
    set -l words (commandline -opc)
    set -l current (commandline -ct)
    set -l option (string match -r -- '^--[^=]*=' "$current")
    set -g __fish_decube_candidates \
        "$option"($words[1] __complete words $words[2..-1] "$current" 2>/dev/null)
    set -q __fish_decube_candidates[1]
end

complete -c decube -f -n __fish_decube_has_candidates -a '$__fish_decube_candidates'
"""
_SCRIPTS: Final = {"bash": _BASH, "zsh": _ZSH, "fish": _FISH}


def completion_script(shell: Shell) -> str:
    """Return the completion script of a shell."""
    return _SCRIPTS[shell]


@app.command(name="print")
def print_script(shell: Shell | None = None, /) -> None:
    """Print the completion script of a shell, by default of the current one.

    For example:

        decube completion print bash > /etc/bash_completion.d/decube
        source <(decube completion print zsh)
    """
    print(completion_script(_detect_shell(shell)), end="")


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
    # cyclopts knows the directories and start-up files of the shells.
    path = App(name="decube").install_completion(shell=detected, add_to_startup=startup)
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
