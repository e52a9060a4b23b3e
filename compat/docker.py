"""The machine's Docker engine, and stand-ins for public images. The tests pull nothing, so they run offline.

A stand-in has this machine's build of the same programs: either as copies, or through mounts of its directories.
"""

import atexit
import json
import os
import re
import shutil
import socket
import subprocess
import sys
import tarfile
import tempfile
import uuid
from contextlib import ExitStack, contextmanager
from functools import cache, partial
from pathlib import Path
from unittest import SkipTest

from cluster import assert_no_panic
from registries import HERE, need, run

FORWARDER_IMAGE = "alpine/socat:1.7.4.4"
PREFIX = f"chronik-test-{uuid.uuid4().hex[:8]}"
TEST_CONTAINERS = "--filter=label=dev.chronik.crash-test"
IDLE = ["sleep", "3600"]
docker = partial(run, "docker")


def succeeds(*words):
    return subprocess.run(words, stdin=subprocess.DEVNULL, capture_output=True, timeout=120).returncode == 0


def require_engine():
    """Skips the case unless Docker and Compose work."""
    if sys.platform != "linux" or not shutil.which("docker") or not succeeds("docker", "version"):
        raise SkipTest("NOT TESTED: this needs Linux and a running Docker engine, but `docker version` fails")
    if not succeeds("docker", "compose", "version"):
        raise SkipTest("NOT TESTED: this needs Docker's plugin Compose, but `docker compose version` fails")
    forwarder_image()


def with_libraries(program):
    return [
        program,
        *re.findall(r"(/\S+) \(0x", subprocess.run(["ldd", program], capture_output=True, text=True).stdout),
    ]


def import_image(tag, files, links=()):
    """Makes an image of these files of the machine, with links to busybox. It is removed when the tests end."""
    with tempfile.TemporaryDirectory(prefix="compat-") as folder:
        root = Path(folder, "root")
        for directory in "bin", "etc", "tmp":
            (root / directory).mkdir(parents=True)
        (root / "tmp").chmod(0o1777)
        (root / "etc/passwd").write_text("root:x:0:0::/:/bin/sh\nnobody:x:65534:65534::/:/bin/sh\n")
        for file in set(files):
            (root / file[1:]).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(file, root / file[1:])
        for name in links:
            if not (root / "bin" / name).exists():
                (root / "bin" / name).symlink_to(shutil.which("busybox"))
        with tarfile.open(Path(folder, "image.tar"), "w") as archive:
            archive.add(root, ".")
        docker("import", "--change", "ENV PATH=/usr/local/bin:/usr/bin:/bin", Path(folder, "image.tar"), tag)
    atexit.register(succeeds, "docker", "rmi", "--force", tag)
    return tag


def image_with(tag, *programs, libraries=()):
    """An image with busybox and these programs, each from the Debian package of its name."""
    # The cache leads to libraries outside the usual directories, such as those of a newer compiler.
    files = [*libraries, *filter(os.path.exists, ["/etc/ld.so.cache"])]
    for program in "busybox", *programs:
        need(program, program)
        files += with_libraries(shutil.which(program))
    return import_image(tag, files, run("busybox", "--list").split())


@cache
def forwarder_image():
    """The real image is used if the machine has it."""
    if not succeeds("docker", "image", "inspect", FORWARDER_IMAGE):
        image_with(FORWARDER_IMAGE, "socat")


@cache
def kcat_image():
    return image_with(f"{PREFIX}-kcat", "kcat")


@cache
def empty_image():
    return import_image(f"{PREFIX}-empty", [])


def machine_service(**keys):
    """The keys of a compose service that runs the programs of this machine and of this repository."""
    java = [str(path) for path in Path("/etc").glob("java*")]
    paths = {
        "/usr",
        "/bin",
        "/lib",
        "/lib64",
        "/etc/alternatives",
        *java,
        sys.base_prefix,
        sys.prefix,
        str(HERE.parent),
    }
    if program := shutil.which("java"):
        paths.add(str(Path(program).resolve().parent.parent))
    mounts = [f"{path}:{path}:ro" for path in sorted(paths) if Path(path).exists()]
    return {"image": empty_image(), "volumes": mounts} | keys


def free_ports(count):
    with ExitStack() as stack:
        return [stack.enter_context(socket.create_server(("", 0))).getsockname()[1] for _ in range(count)]


def with_free_ports(text):
    """Moves the ports that the file publishes, because this machine may use them."""
    kafka, registry = free_ports(2)
    text = text.replace('"9092:9092"', f'"{kafka}:9092"').replace("localhost:9092", f"localhost:{kafka}")
    return text.replace('"8081:8081"', f'"{registry}:8081"')


def is_healthy(project, service):
    return "(healthy)" in project.compose("ps", service)


class Stack:
    """A compose project in a temporary directory, with its own clusters."""

    def __init__(self, binary, folder):
        self.binary, self.folder = binary, folder
        self.variables = os.environ | {"XDG_DATA_HOME": str(folder.parent), "XDG_RUNTIME_DIR": str(folder.parent)}
        self.run = partial(run, cwd=folder, env=self.variables)
        self.chronik = partial(self.run, binary)
        self.compose = partial(self.run, "docker", "compose", "-f", "docker-compose.yml", "-f", "chronik.override.yml")

    def import_file(self, text, **services):
        """`services` are merged into the file as a default override is."""
        (self.folder / "docker-compose.yml").write_text(text)
        if services:
            (self.folder / "docker-compose.override.yml").write_text(json.dumps({"services": services}))
            files = ["docker-compose.yml", "docker-compose.override.yml", "chronik.override.yml"]
            self.compose = partial(self.run, "docker", "compose", *[f"--file={file}" for file in files])
        self.chronik("init", "--from", "docker-compose.yml")

    def records(self, topic):
        return self.chronik("consume", topic, "--from-beginning").splitlines()

    def running(self):
        """The names of the services that have a running container."""
        words = ["ps", f"--filter=label=com.docker.compose.project={self.folder.name}"]
        return set(docker(*words, "--format", '{{.Label "com.docker.compose.service"}}').split())


@contextmanager
def stack(binary):
    require_engine()
    with tempfile.TemporaryDirectory(prefix="compat-") as home:
        project = Stack(binary, Path(home, f"{PREFIX}-{uuid.uuid4().hex[:4]}"))
        project.folder.mkdir()
        try:
            yield project
        finally:
            succeeds("docker", "compose", "-p", project.folder.name, "down", "--volumes", "--remove-orphans", "-t1")
            project.chronik("down", "--all", "--wipe")
            assert_no_panic(home)
