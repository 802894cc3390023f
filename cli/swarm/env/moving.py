"""`shoal env mv`: gives a stored or recorded file another path. No service changes."""

import argparse
import posixpath

from api.client.client import Client
from api.rules.stacks.values import check_move
from api.types.values import Move, ValuesBody
from cli.swarm.deploy.flags import manager_info
from cli.swarm.deploy.lock import hold_lock
from cli.swarm.deploy.values import requests
from cli.swarm.env.reading import stack_of


def move_file(client: Client, args: argparse.Namespace) -> str:
    stack = stack_of(client, args)
    manager_info(client, args)
    move = Move(old=posixpath.normpath(args.old), new=posixpath.normpath(args.new))
    with hold_lock(client, stack, timeout_s=args.timeout, dry_run=args.dry_run) as lock:
        view = requests.read_names(client, stack).view
        check_move(view, move, view.certificate)
        if args.dry_run:
            return f"dry run: this would rename {move.old} to {move.new}"
        requests.write(client, stack, lock, ValuesBody(move=move))
    return f"renamed {move.old} to {move.new} in the values of {stack}. No service was changed"
