"""A stack's stored values in deployments and rollbacks (docs/design/values.md). `cli.swarm.env` has their commands.

- Reading a project: `sources.py` finds its env files and its references to variables, `project.py` has Compose read it
  with the stored values, and `reader.py` applies the rules for local files and the shell.
- Making clones agree: `root.py` finds the project, `renames.py` a stored file under a new name, and `copies.py` what
  a copied directory would lose.
- Changing a service without the project: `uses.py` finds the fields that values go into, and `patch.py` fills them.
- `legacy.py` keeps the local values that release 0.7.0 has deployed in place of stored ones.
- `trust.py` limits what the values of a stack's certificate may choose.
"""
