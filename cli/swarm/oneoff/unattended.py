"""What `shoal run` says about a command that it is not, or no longer, attached to. Pure."""

import shlex
from collections.abc import Sequence


def list_next_steps(target: Sequence[str], service: str) -> list[str]:
    """`target`: the options that have chosen the swarm, which both programs take."""
    shoal, docker = shlex.join(["shoal", *target]), shlex.join(["docker", *target])
    return [
        f"follow its output:    {shoal} logs -f {service}",
        f"get its exit status:  {shoal} ps {service}    (complete means 0)",
        f"stop or remove it:    {docker} service rm {service}",
    ]


def describe_survival(*, has_sent_input: bool, expects_input: bool) -> str:
    """For a command whose input was not cut off. Nothing confirms that input has reached the command."""
    if has_sent_input:
        return "The command was not stopped. All its input was sent, but check that the last part has arrived"
    return "The command was not stopped" + (", and has got no input" if expects_input else "")


def describe_stop(*, is_cut_off: bool) -> str:
    beginning = "Its input was cut off, so the" if is_cut_off else "The"
    return f"{beginning} command is being stopped, and may not have finished"
