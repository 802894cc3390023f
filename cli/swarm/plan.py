"""`shoal plan -c compose.yaml STACK`: the changes of a `docker stack deploy`, before it runs."""

from collections.abc import Sequence

from api.client.stackplan import dry_run, evaluate, format_plan
from api.errors import InvalidArgument
from cli import output
from cli.parser import STACK, Parser
from cli.swarm.common.connection import connect


def main(words: Sequence[str]) -> str:
    """Raises the docker CLI's complaints about the file, NotFound without a docker CLI, and InvalidArgument after
    printing a plan with a refusal."""
    parser = Parser("plan", "Preview what `docker stack deploy` would change.", ["-c stack.yaml shop"])
    parser.add_argument("-c", "--compose-file", action="append", required=True, help="as for docker stack deploy")
    parser.add_argument("--prune", action="store_true", help="as for docker stack deploy")
    parser.add_argument("--show-values", action="store_true", help="also print the values of variables and arguments")
    parser.add_target()
    parser.add_argument("stack", metavar=STACK, help="the stack's name")
    args = parser.parse(words)
    files = [word for file in args.compose_file for word in ("-c", file)]
    with connect(args, changes=False) as client:
        client.request("GET", "/_ping")  # over SSH, this opens the connection that the others share
        options = [*files, "--prune"] if args.prune else files
        changes = dry_run(client, [*options, args.stack])
        results = evaluate(client, changes)
    lines = [output.make_printable(line) for line in format_plan(changes, results, show_values=args.show_values)]
    refusal = next((result for result in results if result.error), None)
    if refusal is None:
        # Scripts check the last line, so warnings must not take its place.
        is_unchanged = all(line.startswith("warning: ") for line in lines)
        return "\n".join([*lines, "nothing would change"] if is_unchanged else lines)
    for line in lines:
        output.print_line(line)
    raise InvalidArgument(f"docker stack deploy would fail at {refusal.name}: {refusal.error}")
