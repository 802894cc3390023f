"""What happens to a command while it runs: a lost request or response, a second client, an election, its own death."""

KINDS = ("lose request", "lose response", "kill client", "second client", "lose request and scale", "kill leader")
READS = ("/plan", "/progress", "/data-changes", "/untouched-data")
"""These are sent with POST, but change nothing."""
DEPLOYING = ("/update", "/update", "/services", "/secrets", "/revisions", "/result")


def only_reads(request):
    return request.startswith("GET") or any(path in request for path in READS)


def draw(user, rng, targets=DEPLOYING):
    """A function for `Command.accident`, or None. It acts at one of the command's requests that change something."""
    kind, happens, number = rng.choice(KINDS), rng.random() < user.accident_share, rng.randint(1, 2)
    target = rng.choice(targets)
    count = rng.randint(1, 6)
    if not happens:
        return None
    seen = []

    def at_request(command, request):
        if only_reads(request) or target not in request:
            return None
        seen.append(request)
        if len(seen) != number:
            return None
        user.world.note(f"# meanwhile, at {request.partition('?')[0]}: {kind}")
        user.replayable = False
        return _act(user, command, kind, request, count)

    return at_request


def _act(user, command, kind, request, count):
    world = user.world
    if kind == "kill client":
        command.kill()
    if kind == "kill leader" and "daemon" not in user.faults and (leader := world.leader()) is not None:
        name = leader.name
        user.begin_fault("daemon", f"script/lab kill {name}", f"script/lab start {name}", leader.start_daemon)
        leader.kill_daemon()
    if kind in ("second client", "lose request and scale"):
        name = command.project.with_role("web")[0].full_name
        user.second_client = world.user.spawn(world.docker("service", "scale", "--detach", f"{name}={count}"))
    return "lose request" if kind == "lose request and scale" else kind
