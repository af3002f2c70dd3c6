"""An mdBook preprocessor that draws the sequence diagrams of the pages as inline SVG.

The diagrams are `mermaid` code blocks, which GitHub renders itself. This script knows the part
of that syntax that the pages use, so the book needs neither JavaScript nor a network:

    sequenceDiagram
        participant A as A (coordinator)
        A->>B: a message
        B-->>A: a response
        A-xB: a lost message
        Note over A: a local step
        Note over A,B: a step of several members,<br/>on two lines

Any other line fails the build.
"""

import html
import json
import re
import sys
from dataclasses import dataclass

BLOCK = re.compile(r"^```mermaid\n(.*?)^```$", re.MULTILINE | re.DOTALL)
PARTICIPANT = re.compile(r"participant (\w+)(?: as (.+))?")
# In Mermaid, a semicolon ends a statement and a hash sign begins an entity.
MESSAGE = re.compile(r"(\w+)(->>|-->>|-x)(\w+): ([^;#]+)")
NOTE = re.compile(r"Note over (\w+)(?:,(\w+))?: ([^;#]+)")

# All lengths are in pixels. The browser chooses the font, so the width of a text is an estimate.
FONT_SIZE = 13
CHARACTER_WIDTH = 7
LINE_HEIGHT = 17
PADDING = 8
ARROW_HEAD = 8

# The colours follow the theme of the book.
LINE = 'stroke="currentColor" fill="none"'
BOX = 'stroke="currentColor" stroke-opacity="0.4" style="fill: var(--quote-bg)"'
# An outline in the colour of the page keeps a label legible where it crosses a lifeline.
OUTLINE = 'paint-order="stroke" stroke-width="5" style="stroke: var(--bg)"'


@dataclass
class Row:
    """A message, or a note if `arrow` is None. `start` and `end` are column numbers."""

    start: int
    end: int
    arrow: str | None
    lines: list[str]


def parse(source):
    """Returns the labels of the participants, and the rows."""
    header, *statements = [line.strip() for line in source.splitlines() if line.strip()]
    if header != "sequenceDiagram":
        raise ValueError(f"only sequence diagrams are supported, not {header!r}")
    columns = {}
    labels = []
    rows = []
    for statement in statements:
        if match := PARTICIPANT.fullmatch(statement):
            columns[match[1]] = len(labels)
            labels.append(match[2] or match[1])
            continue
        if match := MESSAGE.fullmatch(statement):
            start, arrow, end, text = match.groups()
        elif match := NOTE.fullmatch(statement):
            start, arrow, end, text = match[1], None, match[2] or match[1], match[3]
        else:
            raise ValueError(f"unsupported syntax in {statement!r}")
        if start not in columns or end not in columns:
            raise ValueError(f"undeclared participant in {statement!r}")
        if arrow and start == end:
            raise ValueError(f"use a note for the local step {statement!r}")
        rows.append(Row(columns[start], columns[end], arrow, text.split("<br/>")))
    return labels, rows


def width_of(lines):
    return max(len(line) for line in lines) * CHARACTER_WIDTH + 2 * PADDING


def place_columns(labels, rows):
    """Returns the evenly spaced positions of the lifelines, and the width of the diagram."""
    box_widths = [width_of([label]) for label in labels]
    spacing = max(box_widths) + PADDING
    for row in rows:
        if row.start == row.end:
            box_widths[row.start] = max(box_widths[row.start], width_of(row.lines))
            spacing = max(spacing, width_of(row.lines) / 2 + PADDING)
        else:
            spacing = max(spacing, width_of(row.lines) / abs(row.end - row.start))
    left_margin = box_widths[0] / 2 + PADDING
    positions = [left_margin + column * spacing for column in range(len(labels))]
    return positions, positions[-1] + box_widths[-1] / 2 + PADDING


def draw_text(centre, top, lines, attributes=""):
    return "".join(
        f'<text x="{centre:.0f}" y="{top + FONT_SIZE + index * LINE_HEIGHT}" {attributes}>'
        f"{html.escape(line)}</text>"
        for index, line in enumerate(lines)
    )


def draw_box(centre, top, width, lines):
    """Returns the elements of a box with text, and its height."""
    height = len(lines) * LINE_HEIGHT + PADDING
    rectangle = (
        f'<rect x="{centre - width / 2:.0f}" y="{top}" width="{width:.0f}" height="{height}" '
        f'rx="4" {BOX}/>'
    )
    return rectangle + draw_text(centre, top + PADDING // 2, lines), height


def draw_message(start, end, top, row):
    """Returns the elements of an arrow with its label, and their height."""
    height = len(row.lines) * LINE_HEIGHT + PADDING
    y = top + height - PADDING // 2
    back = -ARROW_HEAD if end > start else ARROW_HEAD
    if row.arrow == "-x":
        tip = end + 2 * back
        head = f'<path d="M{tip - 5:.0f},{y - 5} l10,10 m0,-10 l-10,10" stroke-width="2" {LINE}/>'
    else:
        tip = end
        head = f'<path d="M{tip:.0f},{y} l{back},-4 v8 z"/>'
    dashes = 'stroke-dasharray="5 3"' if row.arrow == "-->>" else ""
    shaft = f'<path d="M{start:.0f},{y} H{tip:.0f}" {dashes} {LINE}/>'
    return draw_text((start + end) / 2, top, row.lines, OUTLINE) + shaft + head, height


def draw(source):
    labels, rows = parse(source)
    positions, width = place_columns(labels, rows)
    elements = []
    for x, label in zip(positions, labels):
        element, height = draw_box(x, 1, width_of([label]), [label])
        elements.append(element)
    top = height + PADDING
    for row in rows:
        start, end = positions[row.start], positions[row.end]
        if row.arrow:
            element, height = draw_message(start, end, top, row)
        else:
            box_width = max(width_of(row.lines), abs(end - start) + 4 * PADDING)
            element, height = draw_box((start + end) / 2, top, box_width, row.lines)
        elements.append(element)
        top += height + PADDING
    lifelines = [f'<path d="M{x:.0f},1 V{top}" stroke-opacity="0.3" {LINE}/>' for x in positions]
    # Markdown leaves a `div` on one line alone. A narrow screen scrolls rather than shrinks the text.
    return (
        '<div style="overflow-x: auto; text-align: center">'
        f'<svg viewBox="0 0 {width:.0f} {top}" aria-label="Sequence diagram" '
        f'style="width: 100%; min-width: {width * 0.75:.0f}px; max-width: {width:.0f}px" '
        f'font-size="{FONT_SIZE}" text-anchor="middle" fill="currentColor">'
        f"{''.join(lifelines + elements)}</svg></div>"
    )


def draw_chapters(items):
    for item in items:
        if "Chapter" not in item:
            continue
        chapter = item["Chapter"]
        try:
            chapter["content"] = BLOCK.sub(lambda block: draw(block[1]), chapter["content"])
        except ValueError as error:
            sys.exit(f"error: cannot draw a diagram of {chapter['path']}: {error}")
        draw_chapters(chapter["sub_items"])


def main():
    _context, book = json.load(sys.stdin.buffer)
    draw_chapters(book["items"])
    json.dump(book, sys.stdout)


# mdBook first asks whether its renderer is supported, and takes success for a yes.
if "supports" not in sys.argv:
    main()
