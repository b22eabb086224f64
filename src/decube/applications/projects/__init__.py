"""What an application remembers, which project it comes from, and what it may not take."""
