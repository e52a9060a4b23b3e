"""The answers that production would give.

For Avro, Confluent's registry calls Apache Avro for Java. Its libraries for the other formats are not on Maven Central.
With CONFLUENT_CLASSPATH, which must have kafka-json-schema-provider, kafka-protobuf-provider and their dependencies,
they answer, and RECORD=1 stores their verdicts on the generated changes. Without it, the stored verdicts are used, and
protoc and Python's jsonschema judge which schemas are valid.
"""

import hashlib
import json
import os
import subprocess
import textwrap
from pathlib import Path
from typing import NamedTuple

from jsonschema.validators import Draft7Validator, validator_for
from registries import INSTALLED, maven

from . import protoc

CONFLUENT = os.environ.get("CONFLUENT_CLASSPATH")
# Each word is the hash of a reader and a writer, and + if they are compatible or - if not.
VERDICTS = Path(__file__).parent / "verdicts.txt"
RECORDED_SEEDS = 1000


class Schema(NamedTuple):
    format: str
    text: str
    # The texts by their names. Each comes after those that it refers to.
    imports: dict = {}


class Reference:
    def __enter__(self):
        words = maven("org.apache.avro:avro")(INSTALLED / "schemas-java", "1.12.2")("SchemaReference.java")
        if CONFLUENT:
            words[words.index("-cp") + 1] += f":{CONFLUENT}"
        self.java = subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, encoding="utf-8")
        self.verdicts = {word[:-1]: word[-1] for word in VERDICTS.read_text().split()}
        return self

    def __exit__(self, *_):
        self.java.communicate(timeout=60)
        if "RECORD" in os.environ:
            words = " ".join(map("".join, sorted(self.verdicts.items())))
            VERDICTS.write_text(textwrap.fill(words, 120) + "\n")

    def has_library(self, kind):
        return kind == "AVRO" or CONFLUENT

    def ask(self, question, schema, other=None):
        request = {"question": question, "schema": schema._asdict(), "other": other}
        print(json.dumps(request), file=self.java.stdin, flush=True)
        return json.loads(self.java.stdout.readline())

    def printed(self, schema):
        """Has an `answer` with the text that a client would send for this schema, or else a `refusal`."""
        if self.has_library(schema.format):
            return self.ask("print", schema)
        if schema.format == "PROTOBUF":
            return {"answer": protoc.serialized(schema.text)}
        parsed = json.loads(schema.text)
        validator = validator_for(parsed, Draft7Validator)
        problem = next(validator(validator.META_SCHEMA).iter_errors(parsed), None)
        return {"refusal": problem.message} if problem else {"answer": schema.text}

    def reads(self, reader, writer):
        """An exception counts as a refusal, as it does in Confluent's registry."""
        if reader.format == "AVRO":
            return self.ask("reads", reader, writer._asdict()).get("answer", False)
        key = hashlib.sha256(f"{reader.text}\n{writer.text}".encode()).hexdigest()[:8]
        if CONFLUENT:
            self.verdicts[key] = "+" if self.ask("reads", reader, writer._asdict()).get("answer") else "-"
        assert key in self.verdicts, "the generator has changed: run with CONFLUENT_CLASSPATH and RECORD=1"
        return self.verdicts[key] == "+"
