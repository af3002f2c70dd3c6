"""The API for asyncio. `generate_blocking.py` derives the blocking API from these modules."""
