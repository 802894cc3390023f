"""The agent's limits and times in a single place. Seconds, unless the name says otherwise."""

SESSION_START_S = 12.0
"""Time for a manager to answer a request for a session. Connecting has a limit of its own within this time
(`api.rpc.client.CONNECT_S`), and the response comes after the managers have agreed on the session."""
CALL_S = 10.0
"""For a heartbeat or a status report. On a slow link the response waits behind other messages of the manager. The
connection notices a paused or unreachable manager as soon: it asks for a sign of life after 5 s of silence."""
ASK_S, ASK_PAUSE_S = 20.0, 0.1
"""Total time and pause for repeated calls that need a leader: an election may be on."""
SILENT_S = 30.0
"""For this time, a silent manager is asked only if no other manager is known, or if another manager names it as the
leader."""
LEADER_GONE_S = 3.0
"""For this time, other managers may go on naming a dead leader."""
HEARTBEAT_S = 5.0
"""The period of heartbeats until the dispatcher names its own."""
HEARTBEAT_MIN_S = 0.05
HEARTBEAT_EARLY = 0.1
"""Heartbeats come up to this part of the period early, so nodes don't beat together."""
BACKOFF_FIRST_S, BACKOFF_MAX_S = 0.1, 1.0
"""Limits for the random delay between attempts to find a dispatcher. Short, because a dead leader is replaced in under
3 s and the nodes should be back soon after."""
BACKOFF_SHORT_TRIES, BACKOFF_LONG_S = 20, 8.0
"""After so many failures in a row the delay grows again, up to this limit: a thousand nodes with an attempt each second
would keep overloaded managers from ever answering."""
SESSION_SETTLED_S = 10.0
"""A shorter session counts as a failure, too."""
DESCRIBE_S = 5.0
"""Period of the node's check whether its description (labels, plugins) has changed."""
LAG_TOLERATED_S = 10.0
"""For this time, a complete assignment with a lower index than the last one is refused: it comes from a lagging
manager. Later it counts, because the cluster may have been restored from a backup."""
COMPARE_S = 30.0
"""Period at which the node compares its running tasks with the leader's record of them."""
ASSIGNMENTS_WAITING_MAX = 32
"""Messages that are received but not applied yet. Each has the whole entries of its services, which can be large."""
REPORT_GATHER_S = 0.02
"""Statuses within this time travel together."""
REPORT_PASSING_S = 0.2
"""For this time, passing states may go unreported. Most tasks run by then, and need a single report."""
REPORT_BYTES_MAX = 200_000
"""A report grows until it passes this size, which is about 1,000 usual statuses. A message may have 4 MiB."""
ERROR_CHARACTERS_MAX = 1_500
"""Length of a status's error text; longer texts are cut."""
LOG_PIECES_MAX = 4
"""Pieces of tasks' logs in a message: each is below a megabyte with its attributes (worker/exec/logs.py), and most are
below 50 kB. Heartbeats share the connection."""

assert 0 < BACKOFF_FIRST_S < BACKOFF_MAX_S < BACKOFF_LONG_S < SESSION_START_S

ANNOUNCE_S = 2.0
"""A stopping daemon waits this long for the leader to record the stop."""
RESTART_AWAY_S = 60
REBOOT_AWAY_S = 300
"""How long a node may be away after a stop of its daemon, or of its host, before that is a fault."""
