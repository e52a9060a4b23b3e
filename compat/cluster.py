"""Starts clusters for the clients, and kills their nodes."""

import json
import os
import shutil
import subprocess
import tempfile
import time
from pathlib import Path

HERE = Path(__file__).parent
STARTED = time.time()
# One coordinator of each kind, so that a kill can aim at it.
SETTINGS = ["offsets.topic.num.partitions=1", "transaction.state.log.num.partitions=1"]
# So that every node leads a partition of each topic.
SETTINGS += ["num.partitions=3"]


def program():
    """$CHRONIK_BIN, or a fresh debug build."""
    if "CHRONIK_BIN" in os.environ:
        return os.path.abspath(shutil.which(os.environ["CHRONIK_BIN"]))
    subprocess.run(["cargo", "build", "--locked", "--quiet"], cwd=HERE.parent, check=True)
    words = ["cargo", "metadata", "--format-version", "1", "--no-deps", "--offline"]
    metadata = subprocess.run(words, cwd=HERE.parent, check=True, capture_output=True).stdout
    return json.loads(metadata)["target_directory"] + "/debug/chronik-dev"


def assert_no_panic(data_home=None):
    """Fails if a node or a supervisor has panicked since this program started, also in a cluster that is gone."""
    data_home = data_home or os.environ.get("XDG_DATA_HOME") or Path.home() / ".local/share"
    files = Path(data_home, "chronik-dev/panics").glob("*")
    panics = "".join(f"{file}:\n{file.read_text()}" for file in files if file.stat().st_mtime >= STARTED)
    assert not panics, panics


class Cluster:
    """Nodes of chronik-dev, in a temporary folder, for one client."""

    def __init__(self, binary, nodes=3, settings=(), options=(), project=None):
        self.options = options
        self.binary = binary
        self.nodes = nodes
        self.settings = [*SETTINGS, *settings]
        self.folder = tempfile.TemporaryDirectory(prefix="compat-")
        self.name = Path(self.folder.name).name
        self.processes = []
        if project is not None:
            Path(self.folder.name, "chronik.toml").write_text(project)

    def run(self, *words):
        words = [self.binary, *words, "--cluster", self.name, "--json"]
        streams = {"stdin": subprocess.DEVNULL, "capture_output": True, "text": True}
        result = subprocess.run(words, cwd=self.folder.name, timeout=120, **streams)
        assert result.returncode == 0, result.stdout + result.stderr
        return json.loads(result.stdout)["data"]

    def __enter__(self):
        data = self.folder.name + "/data"
        settings = [word for setting in self.settings for word in ("--set", setting)]
        started = self.run("up", "-d", "--nodes", str(self.nodes), "--data-dir", data, *settings, *self.options)
        self.bootstrap = started["bootstrap"]
        self.ports = [node["ports"] for node in started["nodes"]]
        self.variables = {variable["name"]: variable["value"] for variable in self.run("env")}
        return self

    def __exit__(self, *_):
        for process in self.processes:
            process.kill()
        self.run("down", "--wipe")
        self.folder.cleanup()

    def beside(self, *words):
        """Starts a process that ends with the cluster."""
        quiet = subprocess.DEVNULL
        self.processes.append(subprocess.Popen(words, stdin=quiet, stdout=quiet, stderr=quiet))

    def environment(self):
        search = ",".join(f"http://127.0.0.1:{ports['search']}" for ports in self.ports)
        metrics = ",".join(f"127.0.0.1:{ports['metrics']}" for ports in self.ports)
        own = {"BOOTSTRAP": self.bootstrap, "SEARCH": search, "METRICS": metrics, "WORK": self.folder.name}
        return {**os.environ, **self.variables, **own, "CLUSTER": self.name, "CHRONIK_BIN": self.binary}

    def read(self, topic):
        """All records of a topic, as "key|value"."""
        words = ["consume", topic, "--from-beginning", "--format", "{key}|{value}", "--cluster", self.name]
        result = subprocess.run([self.binary, *words], capture_output=True, text=True, timeout=120, check=True)
        return result.stdout.splitlines()

    def kill(self, selector):
        """Returns when the partitions have new leaders and the node is back."""
        self.run("kill", selector)
        self.run("start", "all")
