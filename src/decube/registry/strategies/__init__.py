"""The strategy of each built-in kind, by API group: defaults, validation and immutable fields."""
