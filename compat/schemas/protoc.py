"""protoc, with the published files of Google as imports."""

import base64
import tempfile
from functools import cache
from pathlib import Path

import grpc_tools.protoc
from google.protobuf.descriptor_pb2 import FileDescriptorSet

TOOLS = Path(grpc_tools.__file__).parent
PACKAGES = TOOLS.parent


@cache
def compile_text(text):
    """The descriptors of the imports, and then that of the text."""
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "root.proto").write_text(text)
        paths = [f"-I{path}" for path in (folder, TOOLS / "_proto", PACKAGES)]
        status = grpc_tools.protoc.main(["protoc", *paths, "--include_imports", f"-o{folder}/set", "root.proto"])
        assert status == 0, f"protoc refuses {text}"
        return list(FileDescriptorSet.FromString(Path(folder, "set").read_bytes()).file)


def serialized(text):
    return base64.b64encode(compile_text(text)[-1].SerializeToString()).decode()


def outline(text):
    """The descriptor as lines. A method has empty options if `{}` follows it."""
    return str(compile_text(text)[-1]).replace("    options {\n    }\n", "")
