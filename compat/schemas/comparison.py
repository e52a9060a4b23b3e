"""Asks our registry and the reference the same questions."""

import itertools
import json
from http.client import HTTPConnection
from urllib.parse import urlsplit

from . import avro_schemas, json_schemas, protobuf_schemas, protoc
from .dice import Dice
from .reference import Schema

GENERATORS = {"AVRO": avro_schemas.schema, "JSON": json_schemas.schema, "PROTOBUF": protobuf_schemas.schema}
# The seeds of the JSON Schema changes on which the verdicts differ, and must go on differing. docs/schema-registry.md
# has both reasons, which concern only the drafts from 2019-09 on.
LIST_OF_TYPES = {22, 68, 301, 410, 879, 945}
IGNORED_BESIDE_DEFS = {47, 583, 735}


class Comparison:
    def __init__(self, cluster, reference):
        self.address = urlsplit(cluster.variables["SCHEMA_REGISTRY_URL"]).netloc
        self.reference = reference
        self.subjects = (f"subject-{number}" for number in itertools.count())
        self.subjects_of_imports = {}

    def post(self, path, schema):
        body = {"schemaType": schema.format, "schema": schema.text, "references": self.references(schema)}
        connection = HTTPConnection(self.address, timeout=120)
        connection.request("POST", path, json.dumps(body), {"Content-Type": "application/json"})
        with connection.getresponse() as response:
            return json.load(response)

    def references(self, schema):
        earlier = {}
        for name, text in schema.imports.items():
            if text not in self.subjects_of_imports:
                self.subjects_of_imports[text] = self.register(Schema(schema.format, text, earlier))
            earlier[name] = text
        return [{"name": name, "subject": self.subjects_of_imports[earlier[name]], "version": 1} for name in earlier]

    def register(self, schema):
        subject = next(self.subjects)
        response = self.post(f"/subjects/{subject}/versions", schema)
        assert "id" in response, f"only we refuse: {response}\n{schema.text}"
        return subject

    def look_up(self, subject, schema):
        response = self.post(f"/subjects/{subject}", schema)
        assert "schema" in response, f"{response}\n{schema.text}"
        return response["schema"]

    def reads(self, reader, subject):
        return self.post(f"/compatibility/subjects/{subject}/versions/1?verbose=true", reader)

    def check_schema(self, schema):
        """Both accept or refuse the schema. It reads itself, and each side's text of it finds it."""
        expected = self.reference.printed(schema)
        if "refusal" in expected:
            response = self.post(f"/subjects/{next(self.subjects)}/versions", schema)
            assert response.get("error_code") == 42201, f"only the reference refuses: {expected}\n{schema}"
            return

        # For a descriptor, the registry prints a text of its own.
        is_protobuf = schema.format == "PROTOBUF"
        subject = self.register(schema._replace(text=protoc.serialized(schema.text)) if is_protobuf else schema)
        returned = self.look_up(subject, schema)
        for text in returned, expected["answer"]:
            self.look_up(subject, schema._replace(text=text))
        if is_protobuf:
            assert protoc.outline(returned) == protoc.outline(schema.text), f"{schema.text}\nbecomes\n{returned}"
        verdict = self.reads(schema, subject)
        # Java refuses if the alias of a field is the name of another one.
        reads_itself = schema.format != "AVRO" or self.reference.reads(schema, schema)
        assert verdict["is_compatible"] == reads_itself, f"compared with itself: {verdict}\n{schema.text}"

    def check_generated(self, kind, dice):
        self.check_schema(Schema(kind, GENERATORS[kind](dice)))

    def similar_pair(self, kind, dice):
        """Two valid schemas that differ in a few choices."""
        for attempt in itertools.count():
            pair = [Schema(kind, GENERATORS[kind](Dice(dice.seed, variant) / attempt)) for variant in (0, 1)]
            if pair[0] != pair[1] and (kind != "AVRO" or all("answer" in self.reference.printed(one) for one in pair)):
                return pair

    def check_change(self, kind, dice):
        differences = []
        for reader, writer in itertools.permutations(self.similar_pair(kind, dice)):
            expected = self.reference.reads(reader, writer)
            verdict = self.reads(reader, self.register(writer))
            if verdict["is_compatible"] != expected:
                differences.append(f"{verdict}\nreader {reader.text}\nwriter {writer.text}")
        if kind == "JSON" and dice.seed in LIST_OF_TYPES | IGNORED_BESIDE_DEFS:
            assert differences, "the verdicts agree now: remove the seed from its list"
        else:
            assert not differences, differences[0]

    def check_references(self, dice):
        """A union of two events, whose files define the same types or nearly the same."""
        pair = self.similar_pair("AVRO", dice)
        imports = {}
        for name in "Paid", "Sent":
            fields = [{"name": "meta", "type": json.loads(dice.pick(pair).text)}]
            imports[name] = json.dumps({"type": "record", "name": name, "fields": fields})
            self.subjects_of_imports[imports[name]] = self.register(Schema("AVRO", imports[name]))
        self.check_schema(Schema("AVRO", json.dumps(list(imports)), imports))
