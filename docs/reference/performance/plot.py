#!/usr/bin/env python3
"""Draws the plot of performance.md into this directory. Requires matplotlib.

Usage: cargo dev-bench table --insecure --only 'fixed rate' --json | docs/reference/performance/plot.py
"""
import json
import sys
from pathlib import Path

import matplotlib.pyplot as plt

results = {row["load"]: row["result"] for row in map(json.loads, sys.stdin)}
plt.rcParams.update({"svg.fonttype": "none", "svg.hashsalt": "rgroups", "figure.constrained_layout.use": True})


figure, panels = plt.subplots(1, 2, figsize=(8, 3.2), sharey=True)
for axes, percentile in zip(panels, ("p50", "p99")):
    for name, result in results.items():
        if loads := result.get("loads"):
            latencies = [load["median"][f"latency_{percentile}_us"] / 1000 for load in loads]
            axes.plot([load["percent"] for load in loads], latencies, marker="o", label=name)
    axes.set(title=percentile, xlabel="offered load in % of capacity", yscale="log")
panels[0].set_ylabel("latency in ms")
figure.legend(*panels[0].get_legend_handles_labels(), loc="outside upper center", ncols=3)
figure.savefig(Path(__file__).with_name("load.svg"), metadata={"Date": None})
