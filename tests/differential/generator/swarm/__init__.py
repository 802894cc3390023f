"""Random services and stacks on a swarm of shoald and on one of dockerd: what a user could tell apart is found here.

`draw` makes a sequence from a seed, `stacks` the compose files, `settling` knows when a swarm has done what it was
asked for, `survey` tells what came of it, `duel` plays both sides, `known_differences` has what differs on purpose.
"""
