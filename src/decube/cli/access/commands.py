"""The commands of `decube access`."""

from cyclopts import App

from decube.cli.access import control, permissions, policies, tokens

app = App(name="access", help="Control who may do what on a server.", version_flags=[])

app.command(control.init)
app.command(control.status)
app.command(control.off)
app.command(control.recover)
app.command(tokens.app)
app.command(permissions.can_i)
app.command(permissions.who_can)
app.command(permissions.grant)
app.command(permissions.revoke)
app.command(policies.apply)
app.command(policies.get)
app.command(policies.delete)
