"""Derives `rgroups/_blocking` from `rgroups/_asyncio`, so that each operation is defined once.

With `--check`, fails if a generated file is out of date.
"""

import re
import sys
from pathlib import Path

PACKAGE = Path(__file__).parent / "rgroups"
HANDWRITTEN = {"__init__.py", "runtime.py", "server.py"}

REPLACEMENTS = [
    (r"\basync (def|with|for)\b", r"\1"),
    (r"\bawait ", ""),
    (r"__a(enter|exit|iter|next)__", r"__\1__"),
    (r"\bStopAsyncIteration\b", "StopIteration"),
    (r"\bAsyncIterator\b", "Iterator"),
    (r"\bAwaitable\[(\w+)\]", r"\1"),
    (r"\bCoroutine\[Any, Any, (.+)\]", r"\1"),
    (r"\b(Awaitable|Coroutine|opening), ", ""),
    (r" *@opening\n", ""),
    (r"<rgroups\.", "<rgroups.blocking."),
]


def translate(source: Path) -> str:
    text = source.read_text()
    for pattern, replacement in REPLACEMENTS:
        text = re.sub(pattern, replacement, text)
    return f"# Generated from _asyncio/{source.name} by generate_blocking.py. Do not edit.\n{text}"


def main() -> None:
    for source in sorted((PACKAGE / "_asyncio").glob("*.py")):
        if source.name in HANDWRITTEN:
            continue
        target = PACKAGE / "_blocking" / source.name
        text = translate(source)
        if target.exists() and target.read_text() == text:
            continue
        if "--check" in sys.argv:
            sys.exit(f"{target} is out of date: run generate_blocking.py")
        target.write_text(text)


if __name__ == "__main__":
    main()
