"""Types the commands of each page that has slow blocks, which `cargo test` leaves out.

"Commands in pages are tests" in CONTRIBUTING.md describes the format. The figures of such a run vary, so only the exit
code and the last line that the page shows are checked.
"""

import os
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
from functools import partial
from pathlib import Path
from urllib.parse import urlsplit

from cluster import assert_no_panic
from engines import NEW, engine
from registries import HERE, INSTALLED, need, pypi
from services import postgres, server_programs

QUICK = None
ROOT = HERE.parent
BLOCK = re.compile(r"(?:<!-- (not run|slow|file|patch): ([^>]+) -->\s*)?```(\w*)\n(.*?)```", re.DOTALL)
# A backslash continues a command on the next line.
COMMAND = re.compile(r"^\$ ((?:.*\\\n)*.*)\n((?:[^$\n].*\n|\n)*)", re.MULTILINE)
FOLDER = re.compile(r"<!-- folder: (\S+) -->")
KAFKA_ARCHIVE = f"kafka_2.13-{NEW}.tgz"
# In seconds.
COMMAND_TIMEOUT = 900
TIME_BEFORE_CTRL_C = 10


class Reader:
    """A user who types the commands of one page in `folder`."""

    def __init__(self, folder, variables):
        self.folder, self.variables = folder, variables
        # The earlier commands that have changed the shell. Each command gets a new shell, so they run again.
        self.shell_setup = ""

    def shell(self, script):
        options = {"cwd": self.folder, "env": self.variables, "stdin": subprocess.DEVNULL, "timeout": COMMAND_TIMEOUT}
        return subprocess.run(["bash", "-c", script], capture_output=True, text=True, **options)

    def run(self, command, shown):
        code = int(found[1]) if (found := re.search(r"# exits with (\d+)", command)) else 0
        if command.endswith("# Ctrl-C stops it"):
            # `timeout` exits with 124 only if the command was still running.
            command, code = f"timeout --signal=INT {TIME_BEFORE_CTRL_C} {command}", 124
        command = command.replace("postgresql://localhost/", f"postgresql://localhost:{self.variables['PGPORT']}/")
        script = self.shell_setup + command.replace("~/", f"{self.folder}/")
        result = self.shell(script)
        output = result.stdout + result.stderr
        assert result.returncode == code, f"{command}: exit code {result.returncode}\n{output}"
        for line in [line for line in shown.splitlines() if line.strip(" .")][-1:]:
            assert line_pattern(line).search(output), f"{command}: no line {line!r} in\n{output}"
        if command.startswith(("eval ", "export ", "cd ")):
            self.shell_setup = script + "\n"

    def patch(self, name, diff):
        def side(omitted_sign):
            return "".join(line[1:] for line in diff.splitlines(keepends=True) if line[0] != omitted_sign)

        file = self.folder / name
        assert side("+") in file.read_text(), f"the diff does not fit {name}"
        file.write_text(file.read_text().replace(side("+"), side("-")))

    def read(self, page):
        for mark, name, language, text in BLOCK.findall(page):
            if mark == "file":
                (self.folder / name).write_text(text)
            elif mark == "patch":
                self.patch(name, text)
            elif language == "console" and mark != "not run":
                for command, shown in COMMAND.findall(text):
                    self.run(command, shown)


def line_pattern(shown):
    """Numbers and the widths of columns may differ, and `...` stands for any text."""
    escaped = " +".join(map(re.escape, shown.split())).replace(r"\.\.\.", ".*")
    return re.compile(r"^\s*" + re.sub(r"\d+", r"\\d+", escaped) + "$", re.MULTILINE)


def tools(binary, folder, database_url):
    """Returns the variables of a user who has chronik-dev, Python's Kafka client, pytest, kcat and PostgreSQL."""
    need("kcat", "kcat")
    packages = INSTALLED / "pages"
    pypi("pytest==9.2.0", "confluent-kafka=={}")(packages, "2.17.0")
    programs = folder / ".bin"
    programs.mkdir()
    (programs / "chronik-dev").symlink_to(Path(binary).resolve())
    database = urlsplit(database_url)
    path = [programs, packages / "bin", Path(sys.executable).parent, server_programs(), os.environ["PATH"]]
    return os.environ | {
        "PATH": os.pathsep.join(map(str, path)),
        "PYTHONPATH": f"{packages}:{ROOT}/libraries/python",
        "PYTEST_PLUGINS": "chronik_dev.pytest_plugin",
        "PYTHONDONTWRITEBYTECODE": "1",
        "XDG_DATA_HOME": str(folder / ".data"),
        "PGHOST": database.hostname,
        "PGPORT": str(database.port),
        "PGUSER": database.username,
    }


def prepare(folder, page):
    """Gives the reader the files that the page takes for granted."""
    shutil.copytree(ROOT / "examples", folder / "examples")
    for example in FOLDER.findall(page):
        shutil.copytree(ROOT / example, folder, dirs_exist_ok=True)
    if KAFKA_ARCHIVE in page:
        with tarfile.open(folder / KAFKA_ARCHIVE, "w:gz", compresslevel=1) as archive:
            archive.add(engine(NEW)[-1], f"{KAFKA_ARCHIVE.removesuffix('.tgz')}/libs")


def run_page(binary, page):
    with tempfile.TemporaryDirectory(prefix="compat-") as name, postgres() as database_url:
        folder = Path(name)
        prepare(folder, page)
        reader = Reader(folder, tools(binary, folder, database_url))
        try:
            reader.read(page)
        finally:
            reader.shell("chronik-dev down --all")
            assert_no_panic(folder / ".data")


def cases(binary):
    for path in [ROOT / "README.md", *sorted(ROOT.glob("docs/*.md"))]:
        if "<!-- slow: " in (page := path.read_text()):
            yield path.name, partial(run_page, binary, page)
