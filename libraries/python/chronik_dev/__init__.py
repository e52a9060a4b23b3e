"""Starts a chronik-dev cluster for a test, injects faults, and gets the verdict about its clients."""

import os
import subprocess
import tempfile
import time
import uuid
from pathlib import Path

from ._cli import ChronikError, Cli, config_text, data, flags, parse
from ._topic import Topic, set_up

__all__ = ["ChronikError", "Cluster", "Topic", "start"]

# Longer than the time that the supervisor gives its nodes to stop.
_STOP_SECONDS = 30
# It locates the cluster of an enclosing `run`, even after a fixture has changed HOME.
_INITIAL_ENVIRONMENT = dict(os.environ)
# The garbage collector must not close the pipes of running supervisors.
_supervisors = set()


def start(
    nodes=None,
    like=None,
    *,
    engine=None,
    settings=None,
    topics=(),
    schema_registry=False,
    sasl=False,
    tls=False,
    containers=False,
):
    """Returns a ready cluster, or attaches to that of an enclosing `chronik-dev run`.

    With like="kafka", failovers take as long as in Apache Kafka. `settings` maps Kafka's names of broker settings to
    values. `topics` is a list of names and `Topic`s. With `containers`, the test's containers can connect, at
    `container_bootstrap_servers`.
    """
    if isinstance(topics, (str, dict)):
        raise TypeError('topics must be a list, such as ["orders", Topic("prices", partitions=6)]')
    topics = [Topic(topic) if isinstance(topic, str) else topic for topic in topics]
    options = flags({"nodes": nodes, "like": like, "engine": engine})
    options += [f"--set={key}={config_text(value)}" for key, value in (settings or {}).items()]
    features = {"--schema-registry": schema_registry, "--sasl": sasl, "--tls": tls, "--listen-containers": containers}
    options += [flag for flag, is_wanted in features.items() if is_wanted]
    if runs := _INITIAL_ENVIRONMENT.get("CHRONIK_RUN_CLUSTERS", "").split():
        return _attach(runs[-1], options, topics)
    return _launch(options, topics)


def _attach(name, options, topics):
    cli = Cli(name, _INITIAL_ENVIRONMENT)
    # Fails if the cluster lacks an option.
    cli.command("up", "--dry-run", *options)
    return Cluster(cli, topics, None)


def _launch(options, topics):
    cli = Cli(f"test-{uuid.uuid4().hex[:12]}", os.environ)
    words = ["up", "--until-stdin-closes", "--ephemeral", "--client-links", *options]
    # In a new session, the supervisor gets no Ctrl-C.
    supervisor = cli.spawn(words, start_new_session=True)
    _supervisors.add(supervisor)
    # A forked child would keep the pipe open, and with it the cluster.
    os.register_at_fork(after_in_child=supervisor.stdin.close)
    try:
        data(parse(supervisor.stdout.readline()))
        return Cluster(cli, topics, supervisor)
    except BaseException:
        _stop(supervisor)
        raise


class Cluster:
    """Runs until `close`, the end of its `with` block, or the end of this process.

    `env` has the variables of `chronik-dev env`. `schema_registry_url` is None without a registry. `attached` is true
    if the cluster belongs to an enclosing `run`, and is shared with other tests.
    """

    def __init__(self, cli, topics, supervisor):
        self._cli = cli
        self._topics = topics
        self._supervisor = supervisor
        self._own_faults = []
        self._started = time.time()
        self._last_verdict = (0, [])
        self.name = cli.cluster
        self.attached = supervisor is None
        self.env = {variable["name"]: variable["value"] for variable in cli.command("env")}
        self.bootstrap_servers = self.env["BOOTSTRAP_SERVERS"]
        self.container_bootstrap_servers = self.env.get("CONTAINER_BOOTSTRAP_SERVERS")
        self.schema_registry_url = self.env.get("SCHEMA_REGISTRY_URL")
        self._set_up_topics()

    @property
    def client_config(self):
        """The addresses and security settings for a client, with the names of librdkafka."""
        file = self.env.get("KAFKA_LIBRDKAFKA_CONFIG")
        lines = Path(file).read_text("utf-8").splitlines() if file else []
        return {"bootstrap.servers": self.bootstrap_servers, **dict(line.split("=", 1) for line in lines)}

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
        """Cuts off each group of nodes, such as "leader:orders/0" or "1,2". The other nodes stay together."""
        return self._inject("net", "partition", *groups)

    def cut(self, sender, receiver):
        """Drops all traffic in one direction. An end selects nodes, or is "client" or "client:NAME"."""
        return self._inject("net", "cut", sender, receiver)

    def slow(self, one, other, delay_ms):
        """Delays the traffic between two ends, in each direction."""
        return self._inject("net", "slow", one, other, f"{delay_ms}ms")

    def reset_connections(self, one, other):
        """Resets existing and new connections between two ends."""
        return self._inject("net", "reset", one, other)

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
        """Makes each sync of running nodes take longer."""
        return self.command("disk", "slow", selector, f"{delay_ms}ms")["fault_ids"]

    def fill_disk(self, selector):
        """Leaves running nodes no space for records."""
        return self.command("disk", "fill", selector)["fault_ids"]

    def lose_disk(self, selector):
        """Deletes all data of nodes that are down."""
        self.command("disk", "lose", selector)

    def damage_disk(self, selector):
        """Damages the write-ahead logs of nodes that are down."""
        self.command("disk", "damage", selector)

    def heal(self, fault=None):
        """Ends the fault with this id, or those in a list. Without an id, ends all faults, and starts all nodes.

        If attached, it leaves the faults of `run` and of other tests.
        """
        if fault is not None:
            for one in fault if isinstance(fault, list) else [fault]:
                self._heal_fault(one)
        elif self.attached:
            while self._own_faults:
                self._heal_fault(self._own_faults.pop())
        else:
            self.command("heal")

    def reset(self):
        """Ends all faults, deletes all topics and groups, and sets up the declared topics again. Fails if attached."""
        if self.attached:
            message = "reset would delete the traffic that `run` checks, and the topics of other tests"
            hint = "give each test its own topics and groups, and skip reset if the cluster is attached"
            raise ChronikError(message, "PRECONDITION", [hint])
        self.command("reset")
        self._set_up_topics()

    def verdict(self, *expect, strict=False, allow_unacked=False, settle=None):
        """Checks the traffic so far, and rules such as "orders -> invoices". Returns a failed verdict, too."""
        words = [f"--expect={rule}" for rule in expect]
        words += ["--strict"] if strict else []
        words += ["--allow", "unacked"] if allow_unacked else []
        words += ["--settle", settle] if settle else []
        envelope = self._cli.run(["verdict", *words])
        verdict = envelope["data"] or data(envelope)
        self._last_verdict = (time.time(), words)
        return verdict

    def evidence(self, since=None, directory=None):
        """Returns a text for a failed test: the faults, the nodes' warnings, and the path of a new HTML report.

        `since` is the `time.time()` at which the test began; by default, that of `start`. The report gets its own
        folder in `directory`, or in the system's temporary directory. It has the rules of the test's last `verdict`.
        If the evidence cannot be collected, the text says why.
        """
        try:
            return self._collect_evidence(since or self._started, directory)
        except (ChronikError, OSError) as error:
            return f"no evidence from chronik-dev: {str(error).splitlines()[0]}"

    def command(self, *words):
        """Runs any command on this cluster and returns the `data` of its JSON output."""
        result = self._cli.command(*words)
        self._own_faults += _injected_faults(result)
        return result

    def close(self):
        """Stops the cluster and removes its data. If attached, only ends the faults that this object has injected."""
        if self.attached:
            self.heal()
        else:
            _stop(self._supervisor)

    def __enter__(self):
        return self

    def __exit__(self, _type, error, _traceback):
        try:
            if isinstance(error, Exception):
                error.add_note(self.evidence())
        finally:
            self.close()

    def _collect_evidence(self, since, directory):
        if directory:
            os.makedirs(directory, exist_ok=True)
        folder = tempfile.mkdtemp(prefix="chronik-report-", dir=directory)
        checked_at, checks = self._last_verdict
        words = ["verdict", *(checks if checked_at >= since else [])]
        envelope = self._cli.run([*words, "--evidence", folder, f"--since-ms={int(since * 1000)}"])
        return data(envelope)["text"]

    def _inject(self, *words, **options):
        return self.command(*words, *flags(options))["id"]

    def _heal_fault(self, fault):
        try:
            self.command("heal", fault)
        except ChronikError as error:
            # `run` ends all faults after each of its own.
            if not (self.attached and error.code == "PRECONDITION"):
                raise

    def _set_up_topics(self):
        for topic in self._topics:
            set_up(self._cli, topic)


def _injected_faults(result):
    return result.get("fault_ids", []) if isinstance(result, dict) else []


def _stop(supervisor):
    _supervisors.discard(supervisor)
    with supervisor:
        supervisor.stdin.close()
        try:
            supervisor.wait(_STOP_SECONDS)
        except subprocess.TimeoutExpired:
            supervisor.kill()
