#!/usr/bin/env python3
"""Draws the plots of performance.md into this directory. Requires matplotlib.

Usage: cargo dev-bench table --insecure --peer java --json | docs/reference/performance/plot.py
"""
import json
import sys
from pathlib import Path

import matplotlib.pyplot as plt

COLUMNS = [("median", "rgroups", "#0072b2"), ("java", "JGroups", "#e69f00"), ("floor", "bare sockets", "#999999")]
results = {row["load"]: row["result"] for row in map(json.loads, sys.stdin)}
plt.rcParams.update({"svg.fonttype": "none", "svg.hashsalt": "rgroups", "figure.constrained_layout.use": True})


def save(figure, name):
    figure.savefig(Path(__file__).with_name(name), metadata={"Date": None})


def bars(name, workloads, metrics, label, scale="linear"):
    """Draws one group of bars per workload and transport."""
    rows = [f"{workload}, {transport}" for workload in workloads for transport in ("udp", "tcp")]
    figure, axes = plt.subplots(figsize=(8, 1 + 0.5 * len(rows)))
    for offset, (column, legend, color) in enumerate(COLUMNS):
        medians = [results[row].get(column) or {} for row in rows]
        values = [next((m[key] for key in metrics if key in m), 0) for m in medians]
        axes.barh([i + 0.27 * (offset - 1) for i in range(len(rows))], values, 0.27, label=legend, color=color)
    axes.set(yticks=range(len(rows)), yticklabels=rows, xlabel=label, xscale=scale)
    axes.invert_yaxis()
    figure.legend(loc="outside upper center", ncols=3)
    save(figure, name)


sizes = [f"4 members, all send {size}" for size in ("64 B", "1 KB", "10 KB", "60 KB")]
bars("throughput.svg", sizes, ["msgs_per_s"], "messages per second and member (higher is better)", "log")
calls = ["round trip 64 B", "synchronous multicast to 4", "RPC to 3 members"]
bars("latency.svg", calls, ["latency_p50_us", "write_p50_us"], "median latency in µs (lower is better)")

figure, panels = plt.subplots(1, 2, figsize=(8, 3.2), sharey=True)
for axes, percentile in zip(panels, ("p50", "p99")):
    for name, result in results.items():
        if loads := result.get("loads"):
            latencies = [load["median"][f"latency_{percentile}_us"] / 1000 for load in loads]
            axes.plot([load["percent"] for load in loads], latencies, marker="o", label=name)
    axes.set(title=percentile, xlabel="offered load in % of capacity", yscale="log")
panels[0].set_ylabel("latency in ms")
figure.legend(*panels[0].get_legend_handles_labels(), loc="outside upper center", ncols=3)
save(figure, "load.svg")
