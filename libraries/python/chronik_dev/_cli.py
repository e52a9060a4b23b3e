"""Runs the commands of chronik-dev, and reads their JSON output."""

import json
import os
import shutil
import subprocess
from importlib import metadata


class ChronikError(Exception):
    """A failed command. `code` is an error code of the command line, such as "NO_TOPIC"."""

    def __init__(self, message, code="SYSTEM", hints=()):
        super().__init__("\nhint: ".join([message, *hints]))
        self.code = code
        self.hints = list(hints)


class Cli:
    """Keeps the binary and the environment, because they locate the cluster and a test may change them."""

    def __init__(self, cluster, environment):
        self.cluster = cluster
        self._environment = dict(environment)
        binary = environment.get("CHRONIK_BIN") or _packaged_binary() or "chronik-dev"
        found = shutil.which(binary, path=environment.get("PATH"))
        self._binary = os.path.abspath(found) if found else binary

    def spawn(self, words, **options):
        words = [self._binary, *map(str, words), "--cluster", self.cluster, "--json", "-q"]
        try:
            return subprocess.Popen(
                words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=self._environment, **options
            )
        except OSError as error:
            hints = ["install chronik-dev, or set CHRONIK_BIN"]
            raise ChronikError(f"cannot run {self._binary}: {error}", hints=hints) from None

    def run(self, words):
        return parse(self.spawn(words).communicate()[0])

    def command(self, *words):
        return data(self.run(words))


def flags(options):
    return [f"--{name}={value}" for name, value in options.items() if value is not None]


def config_text(value):
    return json.dumps(value) if isinstance(value, bool) else str(value)


def parse(output):
    try:
        return json.loads(output)
    except ValueError:
        raise ChronikError(f"chronik-dev printed no JSON: {output!r}") from None


def data(envelope):
    if error := envelope["error"]:
        raise ChronikError(error["message"], error["code"], error["hints"])
    return envelope["data"]


def _packaged_binary():
    try:
        files = metadata.files("chronik-dev") or []
    except metadata.PackageNotFoundError:
        return None
    return next((file.locate() for file in files if file.name == "chronik-dev" and file.locate().exists()), None)
