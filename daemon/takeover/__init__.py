"""The leader gives the verdict of deployments whose client has gone (docs/design/deployments.md).

It runs the client's own code as a process (`cli.swarm.deploy.takeover`), so no second implementation exists.
"""
