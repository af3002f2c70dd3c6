"""Back ends for other frameworks. Each needs the extra of its name, as in ``rgroups[tooz]``.

An adapter joins its cluster on first use, and again in each forked child, so it can be configured
before a server starts its workers.
"""
