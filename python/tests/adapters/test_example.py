"""The chat example under gunicorn."""

from __future__ import annotations

from .chat_client import check_chat
from .processes import PACKAGE_ROOT, UVICORN, gunicorn


async def test_the_chat_spans_workers_and_its_job_survives_a_crash(cluster, tmp_path):
    environment = {"CHAT_CLUSTER": cluster, "CHAT_DATA_DIR": str(tmp_path / "data")}
    with gunicorn(PACKAGE_ROOT / "examples/chat", [*UVICORN, "app:app"], environment) as address:
        await check_chat(address)
