"""Sends the same operations to one of our nodes and to Apache Kafka, and compares what clients observe.

brokers.py      starts both brokers, with or without an authorizer
client.py       one connection, and the state of the producers and members behind it
topics.py, records.py, producers.py, groups.py, server_assigned.py, users.py   the operations
acls.py         creates, describes and deletes ACLs
principals.py   sends a request or an operation as a user to whom the ACLs apply
user_requests.py   the requests of those users
logins.py       their logins
comparison.py   runs a sequence on both brokers
search.py       draws sequences with Hypothesis, and shrinks those that differ
deliberate.py   the differences that stay
sequences/      one JSON object for each operation; each has shown a difference
"""

import os
import sys
from contextlib import ExitStack
from functools import cache, partial
from pathlib import Path

from matrix import PYTHON_CODECS
from registries import INSTALLED, pypi

QUICK = "^stored"
SEQUENCES = Path(__file__).parent / "sequences"
PACKAGES = ["hypothesis==6.179.0", "kafka-python==3.0.13", "kio==0.7.1", "crc32c==2.9.post0", *PYTHON_CODECS]


def cases(binary):
    folder = INSTALLED / "differential-clients"
    pypi(*PACKAGES)(folder, None)
    sys.path.append(str(folder))
    from . import acls, brokers, comparison, principals, search

    seconds = 60 * float(os.environ.get("MINUTES", "10"))
    with ExitStack() as running:
        # A pair of brokers starts when the first case needs it.
        pair = cache(lambda authorizer: running.enter_context(brokers.start(binary, authorizer)))

        def check(file, authorizers):
            for authorizer in authorizers:
                comparison.check_stored(pair(authorizer), file)

        files = [Path(os.environ["SEQUENCE"])] if "SEQUENCE" in os.environ else sorted(SEQUENCES.glob("*.jsonl"))
        for file in files:
            if any(map(acls.needs_authorizer, comparison.read_steps(file))):
                yield f"ACLs, stored {file.stem}", partial(check, file, brokers.AUTHORIZERS)
            else:
                yield f"stored {file.stem}", partial(check, file, [None])
        if "SEQUENCE" not in os.environ:
            yield "search", lambda: search.search([pair(None)], search.THEMES, seconds)
            yield "ACLs, every API", lambda: principals.check_every_api_is_sent(pair(brokers.AUTHORIZERS[0]).ours)
            yield "ACLs, search", lambda: search.search([*map(pair, brokers.AUTHORIZERS)], search.ACL_THEMES, seconds)
