"""Real clients with what services use in production: SASL, TLS, a Schema Registry, and the protocol of KIP-848."""

import json
import subprocess
import time
from functools import partial
from pathlib import Path

import records
from applications import EXAMPLES, command
from cluster import Cluster
from records import Program
from registries import INSTALLED, PROGRAMS, go, pypi

QUICK = "SHA-512, TLS|client certificates|refusals|serializers|crash-test bug"
SOURCES = {"librdkafka": "confluent.py", "Java": "Java.java", "franz-go": "franz_production.go"}
# The password has characters that shells, properties files and JAAS must escape.
USERS = r"""users."alice@shop" = "it's \"$=,\\x" """


def program(source, cluster, **variables):
    words = [f"{name}={value}" for name, value in variables.items()]
    return Program(["env", *words, *command(PROGRAMS / source)], cluster)


def with_serializers(source):
    install = pypi("confluent-kafka[avro,json,protobuf]=={}")
    return install(INSTALLED / "serializers-python", "2.17.0")(source)


def connect(binary, security, *options):
    sources = [*SOURCES.values(), "kafkajs.js"]
    with Cluster(binary, options=options, project=f"[topics.orders]\n[security]\n{security}") as cluster:
        for source in sources:
            program(source, cluster).run("produce", "orders", "none", given=records.lines(0, 20))
        assert sorted(cluster.read("orders")) == sorted(records.lines(0, 20) * len(sources))


def refusals(binary):
    """Java names each refusal by an exception."""
    project = f"[security]\nclient_certificates = true\nsasl = ['SCRAM-SHA-256']\n{USERS}"
    with Cluster(binary, 1, project=project) as cluster, Cluster(binary, 1, project=project) as other:
        right = Path(cluster.variables["KAFKA_JAVA_CONFIG"]).read_text()
        right += "request.timeout.ms=10000\ndefault.api.timeout.ms=10000\n"
        foreign = Path(other.variables["KAFKA_JAVA_CONFIG"]).parent
        for properties, exception in [
            (right.replace("it's", "wrong"), "SaslAuthenticationException"),
            (right + "sasl.mechanism=SCRAM-SHA-512", "UnsupportedSaslMechanismException"),
            (right + f"ssl.truststore.location={foreign}/ca.pem", "SslAuthenticationException"),
            (right + f"ssl.keystore.location={foreign}/keystore.pem", "SslAuthenticationException"),
            (right + "security.protocol=SSL", "TimeoutException"),
            (right + "security.protocol=PLAINTEXT", "TimeoutException"),
        ]:
            file = Path(cluster.folder.name, "wrong.properties")
            file.write_text(properties)
            client = program("Java.java", cluster, KAFKA_JAVA_CONFIG=file)
            errors = client.start("create", "orders", stderr=subprocess.PIPE).communicate(timeout=120)[1]
            assert exception in errors, f"{properties}\n{errors[-2000:]}"


def serializers(binary):
    modules = ["twmb/franz-go@v{}", "twmb/franz-go/pkg/sr@v1.5.0"]
    modules += ["bufbuild/protocompile@v0.14.1", "linkedin/goavro/v2@v2.13.0"]
    build = go(*[f"github.com/{module}" for module in modules])(INSTALLED / "serializers-go", "1.22.6")
    topics = ["avro", "json", "protobuf"]
    with Cluster(binary, options=["--schema-registry"]) as cluster:
        cluster.run("topic", "create", *topics, "--partitions", "1")
        python, franz = Program(with_serializers("serializers.py"), cluster), Program(build("serializers.go"), cluster)
        python.run("write", "a")
        franz.run("write", "b")
        cluster.run("kill", "leader:_chronik_schemas/0")
        python.run("write", "c", "note")
        franz.run("write", "d")
        decoded = [json.loads(line[1:])["id"] for topic in topics for line in cluster.read(topic)]
        assert python.run("read", 4) == franz.run("read", 4) == decoded == [*"abcd"] * 3


def until(what, condition):
    deadline = time.monotonic() + records.PATIENCE
    while not condition():
        assert time.monotonic() < deadline, f"timeout: {what}"
        time.sleep(0.1)


class Member:
    """A process that runs `share`."""

    def __init__(self, client, number):
        folder = Path(client.cluster.folder.name)
        self.output, self.log = Path(client.log(f"values-{number}").name), client.log(f"member-{number}")
        streams = {"stdin": subprocess.PIPE, "stdout": self.output.open("w"), "stderr": self.log}
        self.process = client.start("share", "orders", "billing", folder, **streams)
        client.cluster.processes.append(self.process)

    def values(self):
        assert not self.process.poll(), Path(self.log.name).read_text()[-3000:]
        return set(self.output.read_text().splitlines())

    def stop(self):
        self.process.communicate("\n", timeout=records.PATIENCE)


def rolling_group(binary, source, protocols):
    """In each round a member joins while a node is killed, and the oldest one leaves."""
    settings = ["group.consumer.heartbeat.interval.ms=500", "group.consumer.session.timeout.ms=20000"]
    with Cluster(binary, settings=settings, project="[topics.orders]") as cluster:
        producer, members, sent = program("confluent.py", cluster), [], []

        def has_read_after_more_records(member):
            sent.extend(new := records.lines(len(sent), len(sent) + 50))
            producer.run("produce", "orders", "none", given=new)
            return member.values()

        for number, protocol in enumerate(protocols):
            members.append(Member(program(source, cluster, GROUP_PROTOCOL=protocol), number))
            if number:
                until("the member has joined", lambda: len(cluster.run("group", "describe", "billing")["members"]) > 1)
                cluster.kill(records.GROUPS if number % 2 else f"leader:orders/{number % 3}")
            until("the new member reads", partial(has_read_after_more_records, members[-1]))
            if number:
                members[-2].stop()
        values = {line.split("|")[1] for line in sent}
        until("no record is skipped", lambda: values <= set().union(*map(Member.values, members)))


def transactions(binary, source):
    with Cluster(binary) as cluster:
        client = program(source, cluster, GROUP_PROTOCOL="consumer")
        records.transactions_and_failover(client, client)


def crash_test(binary, side, exit_code, text):
    folder = EXAMPLES / "production"
    words = [binary, "crash-test", "--", *with_serializers(folder / f"{side}.py")]
    result = subprocess.run(words, cwd=folder, capture_output=True, text=True, timeout=1200)
    assert result.returncode == exit_code and text in result.stdout, result.stdout + result.stderr


def cases(binary):
    for mechanism in "PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512":
        yield mechanism, partial(connect, binary, f"sasl = ['{mechanism}']\n{USERS}")
        yield f"{mechanism}, TLS", partial(connect, binary, f"sasl = ['{mechanism}']\ntls = true\n{USERS}")
    yield "client certificates, relays", partial(connect, binary, "client_certificates = true", "--client-links")
    yield "refusals", partial(refusals, binary)
    yield "serializers", partial(serializers, binary)
    for name, source in SOURCES.items():
        protocols = ["consumer"] * (records.KILLS + 1)
        yield f"{name}, KIP-848, {records.KILLS} kills", partial(rolling_group, binary, source, protocols)
    for name in "librdkafka", "Java":
        protocols = ["classic", "consumer", "consumer", "classic", "classic"]
        yield f"{name}, to KIP-848 and back", partial(rolling_group, binary, SOURCES[name], protocols)
        yield f"{name}, KIP-848, transactions", partial(transactions, binary, SOURCES[name])
    yield "crash-test bug", partial(crash_test, binary, "bug", 1, "kill-before-produce")
    yield "crash-test twin", partial(crash_test, binary, "fixed", 0, "PASS")
