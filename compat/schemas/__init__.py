"""Compares the Schema Registry with the libraries that production uses.

reference.py     Apache Avro for Java, protoc, and Confluent's libraries or their recorded answers
comparison.py    asks both sides whether a schema is valid, is the same as another one, and can read another one
round_trips.py   records between `produce`, `consume` and real serializers
*_schemas.py     the generators, with dice.py
public.py        the schemas of published packages

SEED=N gives other generated schemas, and COUNT=N (1000) more of them.
"""

import os
import sys
from functools import partial

from cluster import Cluster
from registries import INSTALLED, pypi

from .dice import Dice

QUICK = "generated changes|built-in files"
PACKAGES = ["confluent-kafka[avro,json,protobuf]==2.17.0", "grpcio-tools==1.86.1", "googleapis-common-protos==1.76.0"]
SEED = int(os.environ.get("SEED", 0))
COUNT = int(os.environ.get("COUNT", 1000))
# Each one creates a topic, and starts several processes.
ROUND_TRIPS = 40


def check_all(check, inputs):
    """Goes on after a failure, and shows the shortest ones."""
    failures = []
    for name, value in inputs.items():
        try:
            check(value)
        except Exception as error:
            failures.append(f"{name}: {type(error).__name__}: {error}")
    shown = "\n".join(failure[:2000] for failure in sorted(failures, key=len)[:8])
    assert inputs and not failures, f"{len(failures)} of {len(inputs)} differ:\n{shown}"


def seeds(count, first=SEED):
    return {f"SEED={seed}": Dice(seed) for seed in range(first, first + count)}


def cases(binary):
    folder = INSTALLED / "schemas-python"
    pypi(*PACKAGES)(folder, None)
    sys.path.insert(0, str(folder))
    from . import public, round_trips
    from .comparison import Comparison
    from .reference import RECORDED_SEEDS, Reference

    with Cluster(binary, 1, options=["--schema-registry"]) as cluster, Reference() as reference:
        both = Comparison(cluster, reference)
        for kind, round_trip in round_trips.CHECKS.items():
            files = public.schemas(kind)
            changes = seeds(COUNT) if reference.has_library(kind) else seeds(RECORDED_SEEDS, 0)
            yield f"{kind}, {len(files)} public schemas", partial(check_all, both.check_schema, files)
            yield f"{kind}, generated schemas", partial(check_all, partial(both.check_generated, kind), seeds(COUNT))
            yield f"{kind}, generated changes", partial(check_all, partial(both.check_change, kind), changes)
            yield f"{kind}, Python's serializers", partial(check_all, partial(round_trip, cluster), seeds(ROUND_TRIPS))
        in_java = partial(round_trips.avro_in_java, cluster, reference)
        yield "AVRO, Java's logical types", partial(check_all, in_java, seeds(ROUND_TRIPS))
        yield "AVRO, generated references", partial(check_all, both.check_references, seeds(COUNT))
        yield "PROTOBUF, built-in files", partial(check_all, partial(round_trips.built_in, cluster), public.built_in())
