"""Starts a chronik-dev cluster for a test, injects faults, and gets the verdict about its clients."""

import json
import os
import subprocess
import uuid
from importlib import metadata

__all__ = ["ChronikError", "Cluster", "start"]

# Longer than the time that the supervisor gives its nodes to stop.
_STOP_SECONDS = 30


class ChronikError(Exception):
    """A failed command. `code` is an error code of the command line, such as "NO_TOPIC"."""

    def __init__(self, message, code="SYSTEM", hints=()):
        super().__init__("\nhint: ".join([message, *hints]))
        self.code = code
        self.hints = list(hints)


def start(nodes=None, like=None):
    """Returns a ready cluster. With like="kafka", failovers take as long as in Apache Kafka."""
    name = f"test-{uuid.uuid4().hex[:12]}"
    words = ["up", "--until-stdin-closes", "--ephemeral", "--client-links"]
    words += [] if nodes is None else ["--nodes", nodes]
    supervisor = _spawn(name, words + (["--like", like] if like else []))
    # A forked child would keep the pipe open, and with it the cluster.
    os.register_at_fork(after_in_child=supervisor.stdin.close)
    try:
        return Cluster(name, _data(_parse(supervisor.stdout.readline()))["bootstrap"], supervisor)
    except BaseException:
        _stop(supervisor)
        raise


class Cluster:
    """Runs until `close`, the end of its `with` block, or the end of this process."""

    def __init__(self, name, bootstrap_servers, supervisor):
        self.name = name
        self.bootstrap_servers = bootstrap_servers
        self._supervisor = supervisor

    def kill(self, selector):
        """Sends SIGKILL to nodes, such as "2" or "leader:orders/0"."""
        return self.command("kill", selector)["fault_ids"]

    def stop(self, selector):
        """Stops nodes gracefully."""
        return self.command("stop", selector)["fault_ids"]

    def pause(self, selector):
        """Sends SIGSTOP to nodes."""
        return self.command("pause", selector)["fault_ids"]

    def partition(self, *groups):
        """Separates groups of nodes, such as "1" and "2,3"."""
        return self._inject("net", "partition", *groups)

    def cut(self, sender, receiver):
        """Drops all traffic in one direction. An end is a node, "client", or "client:NAME"."""
        return self._inject("net", "cut", f"{sender}..{receiver}")

    def slow(self, one, other, delay_ms):
        """Delays the traffic between two ends, in each direction."""
        return self._inject("net", "slow", f"{one}={other}", f"{delay_ms}ms")

    def reset_connections(self, one, other):
        """Resets existing and new connections between two ends."""
        return self._inject("net", "reset", f"{one}={other}")

    def lose_response(self, api, *, topic=None, client=None, count=None):
        """Executes requests such as "produce", and loses their responses; one by default."""
        return self._inject("net", "lose-response", api, topic=topic, client=client, count=count)

    def fail(self, api, error, *, topic=None, client=None, count=None):
        """Answers requests with an error such as "NOT_ENOUGH_REPLICAS"."""
        return self._inject("net", "fail", api, error, topic=topic, client=client, count=count)

    def deliver_late(self, api, *, topic=None, client=None, count=None):
        """Delivers requests such as "end-txn" after their retries; one by default."""
        return self._inject("net", "deliver-late", api, topic=topic, client=client, count=count)

    def slow_disk(self, selector, delay_ms):
        """Makes each sync of a running node take longer."""
        return self._inject("disk", "slow", selector, f"{delay_ms}ms")

    def fill_disk(self, selector):
        """Leaves a running node no space for records."""
        return self._inject("disk", "fill", selector)

    def lose_disk(self, selector):
        """Deletes all data of a node that is down."""
        self.command("disk", "lose", selector)

    def damage_disk(self, selector):
        """Damages the write-ahead log of a node that is down."""
        self.command("disk", "damage", selector)

    def heal(self, fault=None):
        """Ends the fault with this id. Without one, ends all, and starts the nodes that are down."""
        self.command("heal", *([] if fault is None else [fault]))

    def reset(self):
        """Ends all faults, deletes all topics and groups, and sets up the topics of chronik.toml again."""
        self.command("reset")

    def verdict(self, *expect, strict=False, allow_unacked=False, settle=None):
        """Checks the traffic so far, and rules such as "orders -> invoices". Returns a failed verdict, too."""
        words = [f"--expect={rule}" for rule in expect]
        words += ["--strict"] if strict else []
        words += ["--allow", "unacked"] if allow_unacked else []
        words += ["--settle", settle] if settle else []
        envelope = self._run(["verdict", *words])
        return envelope["data"] or _data(envelope)

    def command(self, *words):
        """Runs any command on this cluster and returns the `data` of its JSON output."""
        return _data(self._run(words))

    def close(self):
        """Stops the cluster and removes its data."""
        _stop(self._supervisor)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def _inject(self, *words, **options):
        flags = [f"--{name}={value}" for name, value in options.items() if value is not None]
        return self.command(*words, *flags)["id"]

    def _run(self, words):
        return _parse(_spawn(self.name, words).communicate()[0])


def _packaged_binary():
    try:
        files = metadata.files("chronik-dev") or []
    except metadata.PackageNotFoundError:
        return None
    return next((file.locate() for file in files if file.name == "chronik-dev" and file.locate().exists()), None)


def _spawn(cluster, words):
    binary = os.environ.get("CHRONIK_BIN") or _packaged_binary() or "chronik-dev"
    words = [binary, *map(str, words), "--cluster", cluster, "--json", "-q"]
    try:
        return subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    except OSError as error:
        raise ChronikError(f"cannot run {binary}: {error}", hints=["install chronik-dev, or set CHRONIK_BIN"]) from None


def _stop(supervisor):
    with supervisor:
        supervisor.stdin.close()
        try:
            supervisor.wait(_STOP_SECONDS)
        except subprocess.TimeoutExpired:
            supervisor.kill()


def _parse(output):
    try:
        return json.loads(output)
    except ValueError:
        raise ChronikError(f"chronik-dev printed no JSON: {output!r}") from None


def _data(envelope):
    if error := envelope["error"]:
        raise ChronikError(error["message"], error["code"], error["hints"])
    return envelope["data"]
