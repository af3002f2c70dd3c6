"""The Python code of the guide and the README is type-checked, and its programs are run."""

from __future__ import annotations

import re
import subprocess
import sys

import pytest

from .processes import DEADLINE, PACKAGE_ROOT, running

ROOT = PACKAGE_ROOT.parent

# The programs must work as a reader first runs them.
pytestmark = pytest.mark.usefixtures("without_key")


def code_blocks(page):
    return re.findall(r"^```python\n(.*?)^```", (ROOT / page).read_text(), re.DOTALL | re.MULTILINE)


BLOCKS = code_blocks("README.md") + code_blocks("docs/guide/python.md")


def program(marker, cluster):
    """Returns the command for the only block that contains `marker`."""
    (code,) = [block for block in BLOCKS if marker in block]
    return [sys.executable, "-u", "-c", re.sub(r"\bshop(?![.\w])", cluster, code)]


def test_the_example_and_all_blocks_are_well_typed(tmp_path):
    for number, block in enumerate(BLOCKS):
        if "tooz" not in block or sys.version_info >= (3, 11):
            (tmp_path / f"block_{number}.py").write_text(block)
    mypy = [sys.executable, "-m", "mypy", "--strict"]
    subprocess.run([*mypy, "examples/chat/app.py"], cwd=PACKAGE_ROOT, check=True)
    # Celery and python-socketio have no type hints.
    untyped = ["--disable-error-code=import-untyped", "--allow-untyped-decorators"]
    subprocess.run([*mypy, *untyped, *tmp_path.glob("*.py")], cwd=PACKAGE_ROOT, check=True)


@pytest.mark.parametrize("marker", ['topic("news"', 'topic("greetings"'])
def test_a_copy_hears_a_later_one(marker, cluster):
    command = program(marker, cluster)
    with running(command, {}, stdout=subprocess.PIPE) as first:
        assert first.stdout.readline().startswith("hello from")
        with running(command, {}, stdout=subprocess.PIPE) as second:
            greeting = second.stdout.readline()
            assert greeting.startswith("hello from")
            assert first.stdout.readline() == greeting


@pytest.mark.parametrize(
    ("marker", "output"),
    [
        ("call_any", r"90\n(.*\n)*.*the order is empty"),
        ("run(migrate)", r"migrating with fencing token \d+"),
        ('lock("report")', r"writing the report with fencing token \d+"),
        ("get_coordinator", r"\{b'worker-1'\}"),
    ],
)
def test_a_program_prints_its_result(marker, output, cluster, tmp_path):
    if marker == "get_coordinator":
        pytest.importorskip("tooz")
    command = program(marker, cluster)
    printed = subprocess.check_output(command, cwd=tmp_path, text=True, timeout=DEADLINE)
    assert re.match(output, printed), printed
