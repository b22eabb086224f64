"""The stream that carries all watches of an agent: its messages, and the views of objects."""
