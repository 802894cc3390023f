"""The table of medians, in Markdown, with Shoal's result against the best peer in each row."""

import statistics
from collections.abc import Mapping, Sequence

Samples = Mapping[str, Mapping[str, Sequence[float]]]
"""By row and system. Less is better in every row."""
OURS = "shoal"


def verdict(row: Mapping[str, Sequence[float]]) -> str:
    """Shoal's median divided by that of the best peer, and all peers that it is behind."""
    medians = {system: statistics.median(values) for system, values in row.items() if values}
    ours = medians.pop(OURS, None)
    if ours is None or not medians:
        return "-"
    best = min(medians, key=medians.__getitem__)
    ratio = f"{ours / medians[best]:.2f} of {best}" if medians[best] else f"{best} has 0"
    better = [system for system, median in medians.items() if median < ours]
    outcome = f"BEHIND {', '.join(better)}" if better else "tied" if ours == medians[best] else "ahead"
    overlap = min(row[best]) <= max(row[OURS]) and min(row[OURS]) <= max(row[best])
    return f"{outcome}: {ratio}" + (", ranges overlap" if overlap else "")


def cell(values: Sequence[float], turns: int) -> str:
    """The median and the range, and the number of samples if some are missing."""
    if not values:
        return "-"
    text = number(statistics.median(values))
    if len(values) > 1:
        text += f" ({number(min(values))} to {number(max(values))})"
    return text if len(values) == turns else f"{text} [{len(values)} of {turns} turns]"


def number(value: float) -> str:
    return f"{value:,.0f}" if value >= 100 else f"{value:.1f}"


def render(samples: Samples, systems: Sequence[str], turns: int) -> str:
    lines = [["", *systems, "Shoal is"]]
    for name, row in samples.items():
        lines.append([name, *(cell(row.get(system, ()), turns) for system in systems), verdict(row)])
    widths = [max(map(len, column)) for column in zip(*lines, strict=True)]
    lines.insert(1, ["-" * width for width in widths])
    return "\n".join(f"| {' | '.join(map(str.ljust, line, widths, strict=True))} |" for line in lines)
