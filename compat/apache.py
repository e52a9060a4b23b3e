"""Nodes of Apache Kafka, to record or check what it does."""

import subprocess
import tempfile
from pathlib import Path

SETTINGS = """\
process.roles=broker,controller
node.id={node}
controller.quorum.voters=1@127.0.0.1:29191,2@127.0.0.1:29192,3@127.0.0.1:29193
listeners=PLAINTEXT://127.0.0.1:1919{node},CONTROLLER://127.0.0.1:2919{node}
controller.listener.names=CONTROLLER
log.dirs={folder}/{node}
default.replication.factor=3
num.partitions=3
"""


class Apache:
    """`command` runs a class of Kafka's jars. `settings` replace those above, and must keep the PLAINTEXT listener."""

    def __init__(self, command, count=3, settings=""):
        self.command = command
        self.ids = range(1, count + 1)
        self.settings = SETTINGS + settings
        self.bootstrap = ",".join(f"127.0.0.1:1919{node}" for node in self.ids)
        self.folder = tempfile.TemporaryDirectory(prefix="compat-apache-")
        self.nodes = []

    def __enter__(self):
        for node in self.ids:
            file = Path(self.folder.name) / f"{node}.properties"
            file.write_text(self.settings.format(node=node, folder=self.folder.name))
            # Without this feature a topic has no config that it was not given.
            words = [
                "format",
                "-t",
                "4L6g3nShT-eMCtK--X86sw",
                "-c",
                file,
                "--feature",
                "eligible.leader.replicas.version=0",
            ]
            subprocess.run([*self.command("kafka.tools.StorageTool"), *words], check=True, stdout=subprocess.DEVNULL)
            log = open(file.with_suffix(".log"), "w")
            self.nodes.append(subprocess.Popen([*self.command("kafka.Kafka"), file], stdout=log, stderr=log))
        return self

    def __exit__(self, *_):
        for node in self.nodes:
            node.terminate()
        for node in self.nodes:
            node.wait(60)
        self.folder.cleanup()
