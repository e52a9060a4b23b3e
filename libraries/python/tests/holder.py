"""Holds two clusters for the lifetime tests of compat/libraries.py."""

import gc
import json
import os
import signal
import sys

from chronik_dev import start

if "handle" in sys.argv:
    signal.signal(signal.SIGINT, lambda *_: None)
print(json.dumps(start(nodes=1).command("status")), flush=True)
cluster = start(nodes=1)
gc.collect()
os.environ.update(dict.fromkeys(["HOME", "XDG_DATA_HOME", "CHRONIK_BIN"], "/dev/null"))
os.chdir("/")
for _ in sys.stdin:
    print(json.dumps(cluster.command("status")), flush=True)
