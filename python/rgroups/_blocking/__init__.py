"""The API for threads and greenlets. Only `runtime` and `server` are written by hand."""
