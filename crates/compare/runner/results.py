"""Summarizes the rounds of a row. The result is what `--json` prints for it."""

import statistics

from .measure import Figures
from .systems import System
from .workloads import Row


def is_higher_better(figure: str) -> bool:
    return figure.endswith("per_s")


def summarize(row: Row, rounds: dict[str, list[Figures]], errors: dict[str, str]) -> dict:
    """Takes the medians of each system, and compares those of rgroups with the best peer's."""
    systems = {}
    for name, samples in rounds.items():
        if name in errors:
            systems[name] = {"error": errors[name]}
            continue
        medians = {
            figure: statistics.median(sample[figure] for sample in samples)
            for figure in samples[0]
            if all(figure in sample for sample in samples)
        }
        systems[name] = {"median": medians, "rounds": samples}

    medians = {name: result["median"] for name, result in systems.items() if "median" in result}
    for name, ours in medians.items():
        if System(name).is_peer:
            continue
        ratios = {}
        for figure in row.figures:
            peer = best_peer(medians, figure, System(name).is_encrypted)
            if peer and ours.get(figure):
                ratio = ours[figure] / medians[peer][figure]
                ratio = ratio if is_higher_better(figure) else 1 / ratio
                ratios[figure] = {"peer": peer, "ratio": ratio}
        systems[name]["ratios"] = ratios
    return {"name": row.name, "headline": row.headline, "figures": row.figures, "systems": systems}


def best_peer(medians: dict[str, Figures], figure: str, is_encrypted: bool) -> str | None:
    """Returns the other system with the best figure, among the encrypted or the plain ones."""
    values = {}
    for name, figures in medians.items():
        system = System(name)
        if system.is_peer and system.is_encrypted == is_encrypted and figures.get(figure):
            values[name] = figures[figure]
    best = max if is_higher_better(figure) else min
    return best(values, key=values.get, default=None)
