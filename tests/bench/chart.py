"""Draws the chart of etcd.sh: throughput and p99 latency of Muster beside etcd.

Usage: chart.py ETCD-VERSION <MEDIANS >CHART.svg
Each line of MEDIANS has: clients, etcd's requests per second, its p99 in ms, and the same two figures of Muster.
"""

import dataclasses
import math
import sys
from collections.abc import Callable

WIDTH, HEIGHT = 880, 360
# The plotting area of a panel.
PANEL_WIDTH, TOP, BOTTOM = 350, 92, 304
# Of etcd, and of Muster.
COLOURS = ("#8c959f", "#0969da")
# The chart has its own background, because an image cannot know the colours of the page.
BACKGROUND, TEXT, GRID = "#ffffff", "#1f2328", "#d8dee4"


@dataclasses.dataclass
class Panel:
    title: str
    unit: str
    left: int
    # For each number of clients, one value for each of SERIES.
    groups: list[tuple[int, tuple[float, float]]]
    label: Callable[[float], str]


def text(x: float, y: float, content: str, anchor: str = "middle", attributes: str = "") -> str:
    return f'<text x="{x:.1f}" y="{y:.1f}" text-anchor="{anchor}"{attributes}>{content}</text>'


def rectangle(x: float, y: float, width: float, height: float, colour: str) -> str:
    return f'<rect x="{x:.1f}" y="{y:.1f}" width="{width:.1f}" height="{height:.1f}" fill="{colour}"/>'


def axis_ticks(largest: float) -> list[float]:
    """At most six round values, from zero to `largest` or more."""
    power = 10 ** math.floor(math.log10(largest / 5))
    step = next(factor * power for factor in (1, 2, 5, 10) if 5 * factor * power >= largest)
    return [step * number for number in range(math.ceil(largest / step) + 1)]


def draw_panel(panel: Panel) -> list[str]:
    ticks = axis_ticks(max(max(values) for _, values in panel.groups))
    scale = (BOTTOM - TOP) / ticks[-1]
    parts = [
        text(panel.left - 52, TOP - 46, panel.title, "start", ' font-size="16" font-weight="600"'),
        text(panel.left - 52, TOP - 27, panel.unit, "start"),
    ]
    for tick in ticks:
        y = BOTTOM - tick * scale
        parts.append(rectangle(panel.left, y, PANEL_WIDTH, 1, GRID if tick else TEXT))
        parts.append(text(panel.left - 7, y + 5, f"{tick:,g}", "end"))
    group_width = PANEL_WIDTH / len(panel.groups)
    bar_width = min(48, group_width * 0.42)
    # The outline keeps a label readable on a line of the grid.
    outline = f' font-size="12" stroke="{BACKGROUND}" stroke-width="4" paint-order="stroke"'
    for number, (clients, values) in enumerate(panel.groups):
        middle = panel.left + (number + 0.5) * group_width
        parts.append(text(middle, BOTTOM + 20, f"{clients} client{'' if clients == 1 else 's'}"))
        for x, value, colour in zip((middle - bar_width - 1, middle + 1), values, COLOURS, strict=True):
            y = BOTTOM - value * scale
            parts.append(rectangle(x, y, bar_width, BOTTOM - y, colour))
            parts.append(text(x + bar_width / 2, y - 6, panel.label(value), attributes=outline))
    return parts


def draw(etcd_version: str, rows: list[list[float]]) -> str:
    rates = [(int(clients), (etcd, muster)) for clients, etcd, _, muster, _ in rows]
    tails = [(int(clients), (etcd, muster)) for clients, _, etcd, _, muster in rows]
    parts = [
        (
            f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{HEIGHT}" viewBox="0 0 {WIDTH} {HEIGHT}"'
            f' role="img" font-family="Helvetica, Arial, sans-serif" font-size="13" fill="{TEXT}">'
        ),
        f"<title>Throughput and p99 latency of Muster and etcd {etcd_version}</title>",
        f'<rect width="{WIDTH}" height="{HEIGHT}" rx="8" fill="{BACKGROUND}"/>',
        *draw_panel(Panel("Throughput", "requests per second; higher is better", 72, rates, "{:,.0f}".format)),
        *draw_panel(Panel("p99 latency", "milliseconds; lower is better", 510, tails, "{:.1f}".format)),
    ]
    names = (f"etcd {etcd_version}, puts", "Muster, heartbeats")
    for x, name, colour in zip((WIDTH / 2 - 150, WIDTH / 2), names, COLOURS, strict=True):
        parts += [rectangle(x, HEIGHT - 23, 12, 12, colour), text(x + 18, HEIGHT - 12, name, "start")]
    return "\n".join([*parts, "</svg>"])


def main() -> None:
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    rows = [[float(word) for word in line.split()] for line in sys.stdin if line.strip()]
    if not rows or any(len(row) != 5 or min(row) <= 0 for row in rows):
        sys.exit(f"each line of the input needs five positive numbers\n\n{__doc__}")
    print(draw(sys.argv[1], rows))


if __name__ == "__main__":
    main()
