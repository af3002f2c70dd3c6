"""Formats results as text and as Markdown."""

from .systems import PRODUCTS, System

NAME_WIDTH = 28
VALUE_WIDTH = 13
RATIO_WIDTH = 8

# What the first figure of a row means, if its unit does not say so.
MEANINGS = {"p50_us": "p50", "max_us": "its delivery", "cpu_us": "CPU per delivery"}


def number(value: float) -> str:
    """Rounds to three significant digits."""
    rounded = float(f"{value:.3g}")
    return f"{rounded:,.0f}" if rounded >= 100 else f"{rounded:g}"


def quantity(figure: str, value: float) -> str:
    """Formats a figure with its unit."""
    if figure == "MB_per_s":
        return f"{number(value)} MB/s"
    if figure == "per_s":
        return f"{number(value)}/s"
    if value >= 1e6:
        return f"{number(value / 1e6)} s"
    if value >= 1e3:
        return f"{number(value / 1e3)} ms"
    return f"{number(value)} µs"


def text(row: dict) -> str:
    """Returns all figures of a row, with the ratios of rgroups in parentheses."""
    figures = row["figures"]
    header = "".join(f"{figure:>{VALUE_WIDTH}}{'':{RATIO_WIDTH}}" for figure in figures)
    lines = [row["name"], f"{'':{NAME_WIDTH}}{header}range of {figures[0]}"]
    for name, result in row["systems"].items():
        line = f"  {name}".ljust(NAME_WIDTH)
        if "error" in result:
            lines.append(f"{line}failed: {result['error']}")
            continue
        for figure in figures:
            value = number(result["median"][figure]) if figure in result["median"] else "-"
            comparison = result.get("ratios", {}).get(figure)
            ratio = f" ({comparison['ratio']:.2f})" if comparison else ""
            line += f"{value:>{VALUE_WIDTH}}{ratio:{RATIO_WIDTH}}"
        values = [sample.get(figures[0], 0) for sample in result["rounds"]]
        lines.append(f"{line}{number(min(values))} to {number(max(values))}")
    return "\n".join(lines) + "\n"


def conditions(run: dict) -> str:
    """Returns a sentence that describes the machine and the options of a run."""
    machine = run["machine"]
    settings = "".join(f", {setting}" for setting in run["define"])
    return (
        f"Medians of up to {run['rounds']} alternating rounds on {machine['cpus']} CPUs "
        f"({machine['model']}) with Linux {machine['kernel']}{settings}. "
        f"The load average was {machine['load']:.1f} at the start."
    )


def markdown(run: dict) -> str:
    """Returns the tables of the performance page, and that of the README."""
    rows = run["rows"]
    first_figures = [(label(row), row, row["figures"][0]) for row in rows]
    small_messages = [
        (f"{row['name']}: {figure.removesuffix('_us').replace('_', ' ')}", row, figure)
        for row in rows
        for figure in row["figures"]
        if figure in ("rpc_p50_us", "topic_p50_us", "rpc_max_us", "topic_max_us")
    ]
    headlines = [(row["headline"], row, row["figures"][0]) for row in rows if row["headline"]]
    sections = {
        "Encrypted": markdown_table(first_figures, is_encrypted=True),
        "Small messages beside bulk data": markdown_table(small_messages, is_encrypted=True),
        "Unencrypted": markdown_table(first_figures, is_encrypted=False),
        "README": markdown_table(headlines, is_encrypted=True),
    }
    parts = [f"### {title}\n\n{table}" for title, table in sections.items() if table]
    return "\n\n".join([conditions(run), *parts])


def label(row: dict) -> str:
    meaning = MEANINGS.get(row["figures"][0])
    return f"{row['name']}: {meaning}" if meaning else row["name"]


def markdown_table(entries: list[tuple[str, dict, str]], is_encrypted: bool) -> str:
    """Returns a line for each label, row and figure, or nothing if rgroups ran in none."""
    lines = []
    for name, row, figure in entries:
        ours = [find_rgroups(row, transport, is_encrypted) for transport in ("tcp", "udp")]
        if not any(ours):
            continue
        cells = [rgroups_cell(result, figure) for result in ours]
        lines.append(f"| {name} | {' | '.join(cells)} | {peer_cell(row, ours, figure)} |")
    if not lines:
        return ""
    header = "| Workload | rgroups (default, TCP) | rgroups on UDP | Best other system |"
    return "\n".join([header, "|---|---|---|---|", *lines])


def find_rgroups(row: dict, transport: str, is_encrypted: bool) -> dict:
    """Returns the result of rgroups with its default kind of topic, or an empty one."""
    for name, result in row["systems"].items():
        system = System(name)
        if system.product == "rgroups" and system.is_encrypted == is_encrypted:
            if transport in system.options and "broadcast" not in system.options:
                return result
    return {}


def rgroups_cell(result: dict, figure: str) -> str:
    if "error" in result:
        return "failed"
    if figure not in result.get("median", {}):
        return "-"
    cell = quantity(figure, result["median"][figure])
    if comparison := result["ratios"].get(figure):
        cell += f" ({comparison['ratio']:.2f})"
    return cell


def peer_cell(row: dict, ours: list[dict], figure: str) -> str:
    for result in ours:
        if comparison := result.get("ratios", {}).get(figure):
            peer = comparison["peer"]
            value = row["systems"][peer]["median"][figure]
            return f"{PRODUCTS[System(peer).product]}: {quantity(figure, value)}"
    return "-"
