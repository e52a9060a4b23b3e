"""Collects measurements, and writes them to a section of docs/performance.md as a table and a plot."""

import inspect
import math
import os
import re
from datetime import date
from html import escape
from itertools import chain
from statistics import median

from registries import HERE

PAGE = HERE.parent / "docs/performance.md"
COLORS = ["#0072b2", "#999999", "#e69f00", "#009e73", "#cc79a7"]
# In pixels.
LINE, BAR_START, LONGEST_BAR, WIDTH = 20, 120, 440, 660


def number(value):
    if value == math.inf:
        return "stalled"
    return f"{value:,.0f}" if abs(value) >= 100 else f"{value:.3g}"


def ratio(ours, theirs):
    return number(ours / theirs) if ours < math.inf and 0 < theirs < math.inf else "-"


def cell(values):
    spread = f" ({number(min(values))} to {number(max(values))})" if min(values) < max(values) else ""
    return number(median(values)) + spread


def bar(top, name, values, scale):
    """The bar ends at the median, and the line spans all values."""
    low, middle, high = (BAR_START + min(LONGEST_BAR, scale * pick(values)) for pick in (min, median, max))
    return (
        f'<rect x="{BAR_START}" y="{top}" width="{max(1, middle - BAR_START):.0f}" height="14"/>'
        f'<path d="M{low:.0f} {top + 7}H{high:.0f}" stroke="black"/>'
        f'<text x="20" y="{top + 12}" fill="black">{escape(name)}</text>'
        f'<text x="{high + 6:.0f}" y="{top + 12}" fill="black">{number(median(values))}</text>'
    )


def write_section(title, paragraphs):
    """Replaces the section of the page that has this title, or appends it."""
    sections = {section.splitlines()[0]: section.strip() for section in re.split(r"\n(?=## )", PAGE.read_text())}
    sections[f"## {title}"] = "\n\n".join([f"## {title}", *paragraphs])
    PAGE.write_text("\n\n".join(sections.values()) + "\n")


class Figures:
    def __init__(self, ratios=()):
        # The pairs of columns that are compared. By default, the first column is compared with each other one.
        self.ratios = ratios
        self.rows = {}
        self.notes = []
        # The rows that the plot shows.
        self.plotted = []

    def add(self, row, column, value):
        self.rows.setdefault(row, {}).setdefault(column, []).append(value)

    def table(self):
        first, *others = columns = list(next(iter(self.rows.values())))
        pairs = self.ratios or [(first, other) for other in others]
        head = ["", *columns, *map(" / ".join, pairs)]
        lines = [head, ["---"] * len(head)]
        for name, row in self.rows.items():
            ratios = [ratio(median(row[one]), median(row[other])) for one, other in pairs]
            lines.append([name, *(cell(row[column]) if column in row else "-" for column in columns), *ratios])
        return "\n".join(f"| {' | '.join(line)} |" for line in lines)

    def plot(self):
        lines = []
        for name in self.plotted:
            row = self.rows[name]
            lines.append(f'<text x="10" y="{LINE * len(lines) + 22}" font-weight="bold">{escape(name)}</text>')
            scale = LONGEST_BAR / max(filter(math.isfinite, chain(*row.values())), default=1)
            for place, (column, values) in enumerate(row.items()):
                shapes = bar(LINE * len(lines) + 10, column, values, scale)
                lines.append(f'<g fill="{COLORS[place % len(COLORS)]}">{shapes}</g>')
        size = f'width="{WIDTH}" height="{LINE * (len(lines) + 1)}"'
        head = f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="13">'
        return "\n".join([head, f'<rect {size} fill="white"/>', *lines, "</svg>\n"])

    def publish(self, title, text):
        machine = f"Measured on {date.today()} on {len(os.sched_getaffinity(0))} cores."
        results = [self.table(), " ".join([machine, *self.notes])]
        print(*results, sep="\n")
        picture = [self.save_plot(title)] if self.plotted else []
        write_section(title, [inspect.cleandoc(text), *picture, *results])

    def save_plot(self, title):
        """Returns the Markdown that shows the plot."""
        path = f"pictures/{title.lower().replace(' ', '-')}.svg"
        (PAGE.parent / path).write_text(self.plot())
        return f"![{title}]({path})"
