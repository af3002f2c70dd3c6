"""Runs the test suites of other projects, from their own packages, against the adapters."""

from __future__ import annotations

import hashlib
import os
import subprocess
import sys
import tarfile
from collections import Counter
from pathlib import Path
from xml.etree import ElementTree

import pytest

from .processes import APPS

CHANNELS_REDIS = "channels_redis-4.3.0"
CHANNELS_REDIS_SHA256 = "740ee7b54f0e28cf2264a940a24453d3f00526a96931f911fcb69228ef245dd2"

pytestmark = pytest.mark.timeout(900)


def run_suite(directory: Path, arguments: list[str], environment: dict[str, str]) -> Counter[str]:
    """Runs pytest, which must succeed, and counts its passed and skipped tests."""
    command = [sys.executable, "-m", "pytest", "-q", "-rs", "--junitxml=report.xml"]
    command += ["--timeout=120", "-o", "asyncio_mode=auto", *arguments]
    subprocess.run(command, cwd=directory, env={**os.environ, **environment}, check=True)
    cases = ElementTree.parse(directory / "report.xml").iter("testcase")
    return Counter("passed" if case.find("skipped") is None else "skipped" for case in cases)


def download_channels_redis(cache: Path) -> Path:
    """Returns the source package, because the wheel has no tests."""
    archive = cache / f"{CHANNELS_REDIS}.tar.gz"
    if not archive.exists():
        command = [sys.executable, "-m", "pip", "download", "--quiet", "--no-deps"]
        command += ["--no-binary=channels-redis", f"--dest={cache}"]
        subprocess.run([*command, CHANNELS_REDIS.replace("-", "==")], check=True)
    assert hashlib.sha256(archive.read_bytes()).hexdigest() == CHANNELS_REDIS_SHA256
    return archive


def test_the_neutral_tests_of_channels_redis_pass(tmp_path, cache):
    files = ["test_core.py", "test_pubsub.py"]
    with tarfile.open(download_channels_redis(cache.mkdir("channels-redis"))) as archive:
        for name in files:
            source = archive.extractfile(f"{CHANNELS_REDIS}/tests/{name}")
            (tmp_path / name).write_bytes(source.read())

    results = run_suite(
        tmp_path, ["-p", "channels_redis_plugin", *files], {"PYTHONPATH": str(APPS)}
    )
    assert results == {"passed": 33}


@pytest.mark.skipif(sys.version_info < (3, 11), reason="this version of tooz needs Python 3.11")
def test_the_tests_of_tooz_pass(tmp_path, store):
    arguments = ["--pyargs", "tooz.tests.test_coordination"]
    results = run_suite(tmp_path, arguments, {"TOOZ_TEST_URL": f"rgroups:///{store.cluster}"})
    assert results["passed"] >= 73
