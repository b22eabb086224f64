"""Terminal input and output: tables, progress bars, prompts and error messages."""
