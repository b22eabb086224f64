"""The generated schema of the built-in kinds, and the decoders that use it."""

from pathlib import Path
from typing import Final

DIRECTORY: Final = Path(__file__).parent
"""Has the generated files. `importlib.resources` would cost each process its imports."""
