"""Converts between messages and the bodies of REST, whose fields have the same names."""

from __future__ import annotations

from typing import TYPE_CHECKING, TypeVar

import msgspec
from google.protobuf import json_format

from decube.kit.errors import Invalid
from decube.kit.offload import offload
from decube.model.names import shown

if TYPE_CHECKING:
    from collections.abc import Sequence

    from google.protobuf.message import Message

M = TypeVar("M", bound="Message")
S = TypeVar("S", bound=msgspec.Struct)


def message_of(body: msgspec.Struct, kind: type[M]) -> M:
    """Return a body as a message."""
    return json_format.ParseDict(msgspec.to_builtins(body), kind())


_BYTES_PER_UNIT = 100


async def read_message(message: Message, shape: type[S], paths: Sequence[str] = ()) -> S:
    """Return `body_of` a message, which is computed in a thread if the message is large."""
    return await offload(message.ByteSize() // _BYTES_PER_UNIT, body_of, message, shape, paths)


def body_of(message: Message, shape: type[S], paths: Sequence[str] = ()) -> S:
    """Return the fields that a body has, too: those in `paths`, or all that are not empty.

    Raises `Invalid`.
    """
    known = shape.__struct_fields__
    for path in paths:
        if path not in known:
            raise Invalid(
                f"update_mask names {shown(path)}: known are {', '.join(known)}",
                field="update_mask",
            )
    fields = json_format.MessageToDict(
        message,
        preserving_proto_field_name=True,
        always_print_fields_with_no_presence=bool(paths),
    )
    wanted = {name: fields[name] for name in paths or known if name in fields}
    try:
        return msgspec.convert(wanted, shape, strict=False)
    except msgspec.ValidationError as error:
        text = str(error)
        raise Invalid(f"{text[:1].lower()}{text[1:]}") from error
