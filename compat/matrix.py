"""The clients that work with chronik-dev: one row for each, with an old and a new version.

To add one, write its program (records.py says what it does) and a row.
"""

from collections import namedtuple
from functools import partial

from registries import debian, go, librdkafka, maven, npm, pypi, unpacked
from suites import application, go_tests, kafka, librdkafka_tests, sarama_servers, whole
from transcript import tools

Client = namedtuple("Client", "name versions install cases cluster", defaults=[()])

PYTHON_CODECS = ["lz4==4.4.5", "python-snappy==0.7.3", "zstandard==0.26.0"]


def pypi_with_old_release(old_version, *packages):
    """Like `pypi`, but runs `old_version` on Python 3.11, because that release does not support a later Python."""

    def install(folder, version):
        return pypi(*packages, python="3.11" if version == old_version else None)(folder, version)

    return install


MATRIX = [
    Client("kcat", ["Debian"], debian("kcat", "kcat"), kafka("kcat.sh")),
    Client(
        "confluent-kafka",
        ["2.0.2", "2.17.0"],
        pypi_with_old_release("2.0.2", "confluent-kafka=={}"),
        kafka("confluent.py", copier="confluent.py"),
    ),
    Client(
        "kafka-python",
        ["2.0.2", "3.0.13"],
        pypi_with_old_release("2.0.2", "kafka-python=={}", *PYTHON_CODECS),
        kafka("kafka_python.py"),
    ),
    Client("kafkajs", ["1.16.0", "2.2.4"], npm("kafkajs@{}"), kafka("kafkajs.js", "none gzip")),
    Client("Java", ["2.8.2", "3.9.1", "4.4.0"], maven("kafka-clients"), kafka("Java.java", copier="Java.java")),
    Client("Kafka Streams", ["3.9.1", "4.4.0"], maven("kafka-streams"), application("Streams.java")),
    Client("Kafka Connect", ["3.9.1", "4.3.2"], maven("connect-mirror"), application("connect.sh")),
    Client("franz-go", ["1.15.3", "1.22.6"], go("github.com/twmb/franz-go@v{}"), kafka("franz.go", copier="franz.go")),
    Client("sarama", ["1.43.3", "1.63.0"], go("github.com/IBM/sarama@v{}"), kafka("sarama.go")),
    Client(
        "franz-go's tests",
        ["1.22.4"],
        go("github.com/twmb/franz-go/pkg/kgo@v{}"),
        go_tests(
            "github.com/twmb/franz-go/pkg/kgo",
            environment=lambda command, cluster: {
                "KGO_SEEDS": cluster.bootstrap,
                "KGO_TEST_RF": "3",
                "KGO_TEST_RECORDS": "50000",
            },
        ),
    ),
    Client(
        "sarama's tests",
        ["1.62.0"],
        go("github.com/IBM/sarama@v{}", "github.com/Shopify/toxiproxy/v2@v2.11.0"),
        go_tests(
            "github.com/IBM/sarama",
            "-tags=functional",
            "-run=Func|Matrix|Consumer|Interceptors",
            environment=sarama_servers,
        ),
        cluster=(5, ["auto.create.topics.enable=false"]),
    ),
    Client("librdkafka's tests", ["3.6.1"], librdkafka, librdkafka_tests, cluster=(3, ["num.partitions=4"])),
    Client(
        "librdkafka's tests with KIP-848",
        ["3.6.1"],
        librdkafka,
        partial(librdkafka_tests, protocol="consumer"),
        cluster=(3, ["num.partitions=4"]),
    ),
    Client("Kafka's tools", ["4.1.1"], maven("kafka_2.13", "kafka-tools"), tools),
    Client(
        "elasticsearch",
        ["8.19.3"],
        pypi("elasticsearch=={}", "confluent-kafka==2.17.0"),
        whole("elasticsearch_py.py"),
    ),
    Client(
        "@elastic/elasticsearch",
        ["8.19.1"],
        npm("@elastic/elasticsearch@{}", "kafkajs@2.2.4"),
        whole("elasticsearch.js"),
    ),
    Client("Prometheus", ["Debian"], unpacked("prometheus"), whole("prometheus.py")),
]

# The newest version of each, without kills: what CI runs.
QUICK = [
    "kcat",
    "confluent-kafka",
    "kafka-python",
    "kafkajs",
    "Java",
    "franz-go",
    "elasticsearch",
    "@elastic/elasticsearch",
    "Prometheus",
]
