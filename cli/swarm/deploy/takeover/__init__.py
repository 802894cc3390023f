"""The verdict of a deployment whose client has gone. The leader runs this package as a program (`daemon.takeover`).

It only rebuilds the client's state from the swarm. The loop and the restoration are those of `apply`.
"""
