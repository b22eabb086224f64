"""Reads the options and positional arguments of a command from its function's signature."""

import dataclasses
import inspect
from collections.abc import Iterator
from pathlib import Path
from types import NoneType, UnionType
from typing import (
    Annotated,
    Any,
    Final,
    Literal,
    NamedTuple,
    Union,
    get_args,
    get_origin,
    get_type_hints,
)

from decube.cli.parsing.declarations import Function, Parameter, ParameterSettings

NO_DEFAULT: Final = inspect.Parameter.empty


class Annotation(NamedTuple):
    """A parameter's annotation, without `Annotated` and `| None`."""

    type: Any
    is_optional: bool
    settings: ParameterSettings

    @property
    def is_option_set(self) -> bool:
        """Whether the type is a dataclass whose fields are options."""
        return self.settings.get("name") == "*"


class Argument(NamedTuple):
    """An option or a positional argument."""

    parameter: inspect.Parameter
    """The parameter of the function, or the field of its option set."""
    annotation: Annotation
    is_required: bool
    option_set: str = ""
    """The name of the function's parameter whose field this is."""

    @property
    def settings(self) -> ParameterSettings:
        """What its `Parameter`s declare."""
        return self.annotation.settings

    @property
    def is_positional(self) -> bool:
        """Whether it can be given without a name."""
        return self.parameter.kind is not inspect.Parameter.KEYWORD_ONLY

    @property
    def is_variadic(self) -> bool:
        """Whether it takes all remaining positional arguments."""
        return self.parameter.kind is inspect.Parameter.VAR_POSITIONAL

    @property
    def is_repeatable(self) -> bool:
        """Whether it is an option that collects its values in a tuple."""
        return get_args(self.annotation.type)[1:] == (...,)

    @property
    def value_type(self) -> Any:  # noqa: ANN401 - a class or a `Literal`
        """The type of a single value."""
        return get_args(self.annotation.type)[0] if self.is_repeatable else self.annotation.type

    @property
    def allows_empty(self) -> bool:
        """Whether "" reaches the converter. An unset shell variable must not select a default."""
        return self.value_type not in (str, Path) or self.settings.get("allow_empty", False)

    @property
    def choices(self) -> tuple[object, ...]:
        """The permitted values of a `Literal`."""
        return get_args(self.value_type) if get_origin(self.value_type) is Literal else ()

    @property
    def names(self) -> tuple[str, ...]:
        """Its flags, such as `--output` and `-o`, or the placeholder of a positional argument."""
        if names := self.settings.get("name"):
            return (names,) if isinstance(names, str) else tuple(names)
        if self.is_variadic or self.parameter.kind is inspect.Parameter.POSITIONAL_ONLY:
            return (self.parameter.name.upper(),)
        return (f"--{self.parameter.name.replace('_', '-').strip('-')}",)

    @property
    def negative_names(self) -> tuple[str, ...]:
        """The flags that turn a boolean off, or make a tuple empty."""
        if "negative" in self.settings or not (self.is_repeatable or self.value_type is bool):
            return ()
        prefix = "empty" if self.is_repeatable else "no"
        return tuple(f"--{prefix}-{name[2:]}" for name in self.names if name.startswith("--"))


def read_annotations(owner: Function) -> dict[str, Annotation]:
    """Return the annotations of a function's parameters or of a dataclass's fields."""
    hints = get_type_hints(owner, include_extras=True)
    return {name: _unwrap(hint) for name, hint in hints.items() if name != "return"}


def read_arguments(function: Function) -> list[Argument]:
    """Return the arguments of a command in their order, with the fields of its option sets."""
    annotations = read_annotations(function)
    arguments: list[Argument] = []
    for name, parameter in inspect.signature(function).parameters.items():
        is_variadic = parameter.kind is inspect.Parameter.VAR_POSITIONAL
        is_required = parameter.default is NO_DEFAULT and not is_variadic
        argument = Argument(parameter, annotations[name], is_required)
        arguments += _fields_of(argument) if argument.annotation.is_option_set else [argument]
    return arguments


def _fields_of(option_set: Argument) -> Iterator[Argument]:
    inherited = option_set.settings.copy()
    del inherited["name"]
    annotations = read_annotations(option_set.annotation.type)
    for field in dataclasses.fields(option_set.annotation.type):
        default = NO_DEFAULT if field.default is dataclasses.MISSING else field.default
        annotation = annotations[field.name]
        yield Argument(
            inspect.Parameter(field.name, inspect.Parameter.KEYWORD_ONLY, default=default),
            annotation._replace(settings=inherited | annotation.settings),
            option_set.is_required and default is NO_DEFAULT,
            option_set.parameter.name,
        )


def _unwrap(hint: Any) -> Annotation:  # noqa: ANN401 - any annotation
    """Merge the settings in an annotation; outer and later ones win."""
    origin, members = get_origin(hint), get_args(hint)
    if origin in (Union, UnionType) and members[1:] == (NoneType,):
        return _unwrap(members[0])._replace(is_optional=True)
    if origin is Annotated:
        annotation, marks = _unwrap(members[0]), members[1:]
    else:
        annotation = Annotation(hint, is_optional=False, settings={})
        marks = getattr(hint, "parameter_marks", ())
    for mark in marks:
        if isinstance(mark, Parameter):
            annotation.settings.update(mark.settings)
    return annotation
