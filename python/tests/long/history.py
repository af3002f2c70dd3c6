"""The record of a run with three hosts, and the checks of its three promises."""

from __future__ import annotations

import json
from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

Event = dict[str, Any]

TRANSIT_LIMIT = 20.0
"""A message is missed if its subscriber has lived for this many seconds more without it."""


class Increment(NamedTuple):
    """A successful request: its first and last instants, and the value of the counter."""

    began: float
    ended: float
    value: int


@dataclass
class History:
    """The increments, and the events of each worker by its address."""

    increments: list[Increment]
    workers: dict[str, list[Event]]

    def events(self, kind: str) -> list[Event]:
        return [event for events in self.workers.values() for event in _of_kind(events, kind)]

    def violations(self) -> list[str]:
        return [*self._counter_violations(), *self._job_violations(), *self._topic_violations()]

    def _counter_violations(self) -> Iterator[str]:
        for value, count in Counter(increment.value for increment in self.increments).items():
            if count > 1:
                yield f"the counter repeated {value}"
        latest_start = float("-inf")
        for increment in sorted(self.increments, key=lambda increment: increment.value):
            if increment.ended < latest_start:
                yield f"the counter went backwards after {increment.value}"
            latest_start = max(latest_start, increment.began)

    def _job_violations(self) -> Iterator[str]:
        """In the order of time, the steps of all jobs must form one run for each term."""
        steps = sorted(
            (event["time"], event["term"], worker)
            for worker, events in self.workers.items()
            for event in _of_kind(events, "job")
        )
        for (_, term, worker), (_, next_term, next_worker) in zip(steps, steps[1:], strict=False):
            if next_term < term or (next_term == term and next_worker != worker):
                yield f"the job ran twice at once, in terms {term} and {next_term}"

    def _topic_violations(self) -> Iterator[str]:
        published = {
            worker: _of_kind(events, "published") for worker, events in self.workers.items()
        }
        for subscriber, events in self.workers.items():
            if not events:
                continue
            first, last = events[0]["time"], events[-1]["time"]
            by_member = defaultdict(list)
            for position, event in enumerate(events):
                if event["event"] in ("received", "gap"):
                    by_member[event["member"]].append((position, event))
            for publisher, messages in published.items():
                # A gap without a member concerns all publishers.
                seen = [event for _, event in sorted(by_member[publisher] + by_member[None])]
                owed = [message for message in messages if message["began"] > first]
                for problem in _check_stream(seen, owed, last - TRANSIT_LIMIT):
                    yield f"subscriber {subscriber} {problem} of {publisher}"


def read_workers(directory: Path) -> dict[str, list[Event]]:
    workers = {}
    for path in directory.glob("*.jsonl"):
        # The last line may be incomplete while its worker runs.
        lines = path.read_text().split("\n")[:-1]
        workers[path.stem] = [json.loads(line) for line in lines]
    return workers


def _of_kind(events: list[Event], kind: str) -> list[Event]:
    return [event for event in events if event["event"] == kind]


def _check_stream(seen: list[Event], owed: list[Event], cutoff: float) -> Iterator[str]:
    """Compares what a subscriber has seen of one publisher with the messages that it is owed.

    A gap excuses only the messages between its neighbours. Messages after the last one seen count
    as missed if they were published before `cutoff`.
    """
    expected = owed[0]["number"] if owed else None
    previous = 0
    has_gap = False
    for event in seen:
        if event["event"] == "gap":
            has_gap = True
            continue
        number = event["number"]
        if number <= previous:
            yield f"received a repeated or reordered message {number}"
        if expected is not None and number > expected and not has_gap:
            yield f"missed without a gap message {expected}"
        previous, expected, has_gap = number, number + 1, False
    if not has_gap:
        for message in owed:
            if message["number"] > previous and message["time"] < cutoff:
                yield f"missed without a gap message {message['number']}"
                return
