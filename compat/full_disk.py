"""Three nodes on a small file system that another program fills and frees. It needs Linux with user namespaces."""

import subprocess
import tempfile
from functools import partial

from applications import command
from registries import PROGRAMS

QUICK = None
MOUNT = 'mount -t tmpfs -o size=400m,mode=700 tmpfs "$0" && exec "$@"'


def on_small_disk(binary, case):
    program = command(PROGRAMS / "fill_disk.py")
    with tempfile.TemporaryDirectory(prefix="compat-") as disk:
        # The mount and the nodes end with the namespaces.
        unshare = ["unshare", "--map-root-user", "--mount", "--pid", "--mount-proc", "--kill-child"]
        subprocess.run([*unshare, "sh", "-c", MOUNT, disk, *program, binary, disk, case], check=True, timeout=900)


def cases(binary):
    for case in ["load", "commands", "reports"]:
        yield case, partial(on_small_disk, binary, case)
