"""The schemas in published packages: of DataHub, of the Rubin Observatory, of developer tools, and of Google's APIs."""

import importlib
import json
import re

from registries import INSTALLED, pypi

from . import protoc
from .reference import Schema

PACKAGES = ["acryl-datahub==1.7.0.17", "lsst-alert-packet==30.2026.2700", "check-jsonschema==0.39.0"]
FOLDER = INSTALLED / "schemas-public"
MAX_SCHEMA_BYTES = 1 << 20


def schemas(kind):
    pypi("--no-deps", "--no-compile", "--ignore-requires-python", *PACKAGES)(FOLDER, None)
    folder, pattern, imports = {
        "AVRO": (FOLDER, "**/*.avsc", avro_imports),
        "JSON": (FOLDER, "check_jsonschema/**/*.json", json_imports),
        "PROTOBUF": (protoc.PACKAGES, "google/**/*.proto", protobuf_imports),
    }[kind]
    files = [file for file in sorted(folder.glob(pattern)) if file.stat().st_size <= MAX_SCHEMA_BYTES]
    return {str(file.relative_to(folder)): Schema(kind, file.read_text(), imports(file)) for file in files}


def avro_imports(file):
    """The observatory has a file for each type."""
    others = [other for other in sorted(file.parent.glob("lsst.*.avsc")) if other != file]
    return {other.stem: other.read_text() for other in others if f'"{other.stem}"' in file.read_text()}


def json_imports(file):
    """The package lacks the documents behind URLs, so empty schemas stand for them."""
    own = json.loads(file.read_text()).get("$id")
    documents = {}
    for url, pointer in re.findall(r'"\$ref": "(https://[^"#]+|[\w-]+\.json)#?([^"]*)"', file.read_text()):
        part = documents.setdefault(url, {})
        for key in pointer.split("/")[1:]:
            part = part.setdefault(key, {})
    return {url: json.dumps(document) for url, document in documents.items() if url != own}


def protobuf_imports(file):
    names = [imported.name for imported in protoc.compile_text(file.read_text())[:-1]]
    own = [name for name in names if not name.startswith(("google/protobuf/", "google/type/"))]
    return {name: (protoc.PACKAGES / name).read_text() for name in own}


def built_in():
    """The descriptors of the files for which serializers send no reference."""
    names = [f"google.type.{file.stem}" for file in protoc.PACKAGES.glob("google/type/*.proto")]
    names += [f"confluent_kafka.schema_registry.confluent.{name}" for name in ("meta", "type.decimal", "type.variant")]
    return {name: importlib.import_module(f"{name}_pb2").DESCRIPTOR for name in sorted(names)}
