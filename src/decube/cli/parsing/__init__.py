"""From typed functions to a command line: declarations, their parser and their help.

Importing cyclopts and rich takes longer than most commands. So commands are declared with the
classes of `declarations`, `binding` parses well-formed command lines, and `help` prints the help.
Whatever these do not understand goes to cyclopts (`cyclopts_app`), which also words usage errors
and generates the manual. Tests compare both on every command.
"""
