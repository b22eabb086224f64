"""Operations of the Rust core on JSON that need no schema."""

from decube._native import deep_copy, json_value_end

__all__ = ["deep_copy", "json_value_end"]
