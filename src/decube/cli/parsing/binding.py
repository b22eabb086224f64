"""Binds a well-formed command line to the parameters of a command.

It accepts a subset of what cyclopts accepts, with the same result. It words no errors: mistakes and
rare spellings, such as `--wait=no` or `0x10`, are left to cyclopts.
"""

import os
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path

from decube.cli.parsing.declarations import Function
from decube.cli.parsing.paths import parse_path
from decube.cli.parsing.signature import Argument, read_annotations, read_arguments
from decube.kit.errors import DecubeError


class _NotWellFormed(ValueError):
    """The command line needs cyclopts."""


def bind_arguments(function: Function, words: Sequence[str]) -> "partial[object] | None":
    """Return the call that the words after a command's name mean, or None if they need cyclopts."""
    arguments = read_arguments(function)
    try:
        options = [argument for argument in arguments if not argument.is_positional]
        given, positional_words = _split_words(options, words)
        positional = _bind_positional(arguments, positional_words)
        return partial(function, *positional, **_bind_options(function, options, given))
    except (ValueError, TypeError, DecubeError):
        return None


def _split_words(
    options: Sequence[Argument], words: Sequence[str]
) -> tuple[dict[str, list[object]], list[str]]:
    """Return the values of the given options by their first name, and the positional words."""
    by_name = {name: option for option in options for name in option.names + option.negative_names}
    end = words.index("--") if "--" in words else len(words)
    remaining = iter(words[:end])
    given: dict[str, list[object]] = defaultdict(list)
    positional: list[str] = []
    for word in remaining:
        if not word.startswith("-"):
            positional.append(word)
            continue
        for name, attached in _split_flags(word, by_name):
            option = by_name[name]
            given[option.names[0]].append(_read_value(option, name, attached, remaining))
    return given, [*positional, *words[end + 1 :]]


def _split_flags(word: str, options: Mapping[str, Argument]) -> Iterator[tuple[str, str | None]]:
    """Yield each flag with its attached value, from `--output=json`, `-ojson`, `-it` and so on."""
    name, equals, value = word.partition("=")
    if name in options:
        yield name, value if equals else None
        return
    if equals or word[:2] not in options:
        raise _NotWellFormed
    if options[word[:2]].value_type is bool:
        yield word[:2], None
        yield from _split_flags(f"-{word[2:]}" if word[2:].isalpha() else "", options)
    else:
        yield word[:2], word[2:]


def _read_value(
    option: Argument, name: str, attached: str | None, remaining: Iterator[str]
) -> object:
    if option.annotation.type is bool and attached is None:
        return name in option.names
    if name in option.negative_names:
        raise _NotWellFormed
    if attached is not None:
        return _convert(option, attached)
    word = next(remaining, None)
    if word is None or (word.startswith("-") and not option.settings.get("allow_leading_hyphen")):
        raise _NotWellFormed
    return _convert(option, word)


def _bind_positional(arguments: Sequence[Argument], words: Sequence[str]) -> list[object]:
    values: list[object] = []
    for argument in arguments:
        if argument.is_positional:
            own = words[len(values) :] if argument.is_variadic else words[len(values) :][:1]
            if argument.is_repeatable or (argument.is_required and not own):
                raise _NotWellFormed
            values += [_validate(argument, _convert(argument, word)) for word in own]
    if len(values) < len(words):
        raise _NotWellFormed
    return values


def _bind_options(
    function: Function, options: Sequence[Argument], given: Mapping[str, list[object]]
) -> dict[str, object]:
    """Return the keyword arguments. Options that are not given keep the defaults of their owner."""
    by_owner: dict[str, dict[str, object]] = defaultdict(dict)
    for option in options:
        values = given.get(option.names[0]) or _read_environment(option)
        if (option.is_required and not values) or (len(values) > 1 and not option.is_repeatable):
            raise _NotWellFormed
        if values:
            value = tuple(values) if option.is_repeatable else values[0]
            by_owner[option.option_set][option.parameter.name] = _validate(option, value)
    keywords, annotations = by_owner.pop("", {}), read_annotations(function)
    return keywords | {name: annotations[name].type(**fields) for name, fields in by_owner.items()}


def _read_environment(option: Argument) -> list[object]:
    text = os.environ.get(option.settings.get("env_var", ""))
    if text is None:
        return []
    if option.is_repeatable:
        raise _NotWellFormed
    return [_convert(option, text)]


def _convert(argument: Argument, text: str) -> object:
    """Return the value of one word. Raises `ValueError`, also if it is not UTF-8."""
    text.encode()
    value_type = argument.value_type
    is_null = argument.annotation.is_optional and text.lower() in ("none", "null")
    is_json = argument.is_repeatable and value_type is not str and text.lstrip()[:1] in "[{"
    if is_null or is_json or not (text or argument.allows_empty):
        raise _NotWellFormed
    if converter := argument.settings.get("converter"):
        return converter(text)
    for choice in argument.choices:
        if text == str(choice):
            return choice
    if value_type is Path:
        return parse_path(text)
    if value_type is str or (value_type is int and text.isdigit()):
        return value_type(text)
    raise _NotWellFormed


def _validate(argument: Argument, value: object) -> object:
    if validator := argument.settings.get("validator"):
        validator(value)
    return value
