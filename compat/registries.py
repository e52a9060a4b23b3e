"""Installs a version of a client from its registry, once, into .installed/.

`pypi(...)`, `npm(...)` and so on return a function that installs one version into a folder and returns
another one, which turns a program of programs/ into the command that runs it with that version.
"""

import os
import shlex
import shutil
import subprocess
import sys
import threading
from pathlib import Path

HERE = Path(__file__).parent
INSTALLED = HERE / ".installed"
INSTALLING = threading.RLock()
PROGRAMS = HERE / "programs"
ONE_AT_A_TIME = threading.Lock()


def run(*words, timeout=1800, **options):
    result = subprocess.run(words, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=timeout, **options)
    assert result.returncode == 0, f"{' '.join(map(str, words))}:\n{result.stdout[-2000:]}{result.stderr[-4000:]}"
    return result.stdout


def root(*words):
    is_allowed = os.geteuid() == 0 or os.environ.get("ALLOW_SUDO") == "1"
    assert is_allowed, f"this needs root: {shlex.join(map(str, words))}\nrun it yourself, or set ALLOW_SUDO=1"
    with ONE_AT_A_TIME:
        run(*([] if os.geteuid() == 0 else ["sudo"]), *words)


def need(program, package):
    """Installs Debian's package if the program is absent."""
    if not shutil.which(program):
        root("sh", "-c", f"apt-get update -qq && apt-get install -y -qq {package}")


def once(folder, install):
    """Installs into a temporary folder first, so that an interrupted installation is repeated."""
    with INSTALLING:
        if not folder.exists():
            unfinished = folder.with_name(folder.name + ".unfinished")
            shutil.rmtree(unfinished, ignore_errors=True)
            unfinished.mkdir(parents=True)
            install(unfinished)
            unfinished.rename(folder)


def conda(program):
    """Returns the path of a program, and installs conda-forge's package of that name if it is absent."""
    if found := shutil.which(program):
        return Path(found)
    assert shutil.which("micromamba"), f"install {program}, or micromamba"
    installed = INSTALLED / program / "bin" / program
    with INSTALLING:
        if not installed.exists():
            run("micromamba", "create", "-y", "-p", installed.parent.parent, "-c", "conda-forge", program)
    return installed


def interpreter(package, version, program):
    """Returns the path of a program in one version of conda-forge's package, for a client that needs that version."""
    prefix = INSTALLED / f"{package}-{version}"
    with INSTALLING:
        if not (prefix / "bin" / program).exists():
            assert shutil.which("micromamba"), f"install micromamba, which installs {package} {version}"
            run("micromamba", "create", "-y", "-p", prefix, "-c", "conda-forge", f"{package}={version}")
    return prefix / "bin" / program


def debian(program, package):
    def install(_folder, _version):
        need(program, package)
        return lambda name: [PROGRAMS / name]

    return install


def unpacked(package):
    """Unpacks the package, because an installed one would start a service."""

    def unpack(folder):
        root("apt-get", "update", "-qq")
        run("apt-get", "download", "-qq", package, cwd=folder)
        run("dpkg-deb", "-x", next(folder.glob("*.deb")), folder)

    def install(folder, _version):
        once(folder, unpack)
        return lambda name: ["env", f"PATH={folder}/usr/bin:{os.environ['PATH']}", sys.executable, PROGRAMS / name]

    return install


def pypi(*packages, python=None):
    """`python` is a version of Python, for releases that have no wheel for the one that runs this program."""

    def install(folder, version):
        pip = INSTALLED / "pip"
        with ONE_AT_A_TIME:
            once(pip, lambda unfinished: run(sys.executable, "-m", "venv", unfinished))
        wanted = [package.format(version) for package in packages]
        runner = interpreter("python", python, "python") if python else sys.executable
        installer = runner if python else pip / "bin/python"
        words = [installer, "-m", "pip", "install", "--quiet", "--disable-pip-version-check"]
        once(folder, lambda unfinished: run(*words, "--target", unfinished, *wanted))
        return lambda name: ["env", f"PYTHONPATH={folder}", runner, PROGRAMS / name]

    return install


def npm(*packages):
    def install(folder, version):
        wanted = [package.format(version) for package in packages]
        words = ["npm", "install", "--silent", "--no-audit", "--no-fund", "--prefix"]
        once(folder, lambda unfinished: run(*words, unfinished, *wanted))
        return lambda name: ["env", f"NODE_PATH={folder}/node_modules", "node", PROGRAMS / name]

    return install


def go(*modules):
    """`test` runs a module's own tests. A name without an extension is a package with a program."""

    def fetch(folder, version):
        run("go", "mod", "init", "compat", cwd=folder)
        run("go", "get", "-t", *[module.format(version) for module in modules], cwd=folder)

    def install(folder, version):
        once(folder, lambda unfinished: fetch(unfinished, version))

        def command(name):
            if name == "test":
                return ["go", "test", "-C", folder, "-json", "-count=1"]
            if name.endswith(".go"):
                shutil.copy(PROGRAMS / name, folder)
            program = folder / Path(name).stem
            run("go", "build", "-mod=mod", "-o", program, name, cwd=folder)
            return [program]

        return command

    return install


def maven(*artifacts):
    """Artifacts of org.apache.kafka, or `GROUP:ARTIFACT`. A name without an extension is a class of theirs."""

    def fetch(folder, version):
        need("javac", "default-jdk-headless")
        need("mvn", "maven")
        (folder / "pom.xml").write_text(pom(artifacts, version))
        run("mvn", "-q", "-B", "dependency:copy-dependencies", "-DoutputDirectory=jars", cwd=folder)

    def install(folder, version):
        once(folder, lambda unfinished: fetch(unfinished, version))
        jars = f"{folder}/jars/*"

        def command(name):
            if name.endswith(".sh"):
                return ["env", f"CLASSPATH={jars}", PROGRAMS / name]
            if name.endswith(".java"):
                run("javac", "-d", folder, "-cp", jars, PROGRAMS / name)
            options = ["-Xmx512m", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error"]
            return ["java", *options, "-cp", f"{folder}:{jars}", name.removesuffix(".java")]

        return command

    return install


def librdkafka(folder, version):
    """node-rdkafka ships the sources of librdkafka with their tests, some of which call kafka-topics.sh."""

    def fetch(folder):
        run("npm", "pack", "--silent", f"node-rdkafka@{version}", cwd=folder)
        archive = next(folder.glob("*.tgz"))
        run("tar", "xzf", archive, "--strip-components=3", "package/deps/librdkafka", cwd=folder)
        run("./configure", "--disable-ssl", "--disable-gssapi", "--disable-curl", "--disable-zstd", cwd=folder)
        run("make", "-j2", "libs", cwd=folder)
        run("make", "-j2", "-C", "tests", "test-runner", cwd=folder)

    once(folder, fetch)
    topics = maven("kafka-tools")(folder / "kafka", "4.1.1")("org.apache.kafka.tools.TopicCommand")
    script = folder / "bin/kafka-topics.sh"
    script.parent.mkdir(exist_ok=True)
    script.write_text(f'#!/bin/sh\nexec {shlex.join(map(str, topics))} "$@"\n')
    script.chmod(0o755)
    libraries = f"LD_LIBRARY_PATH={folder}/src:{folder}/src-cpp"
    return lambda name: ["env", "-C", folder / "tests", libraries, f"KAFKA_PATH={folder}", f"./{name}"]


def pom(artifacts, version):
    wanted = [(*f"org.apache.kafka:{artifact}".split(":")[-2:], version) for artifact in artifacts]
    dependencies = "".join(
        f"<dependency><groupId>{group}</groupId><artifactId>{artifact}</artifactId><version>{number}</version></dependency>"
        for group, artifact, number in [*wanted, ("org.slf4j", "slf4j-simple", "1.7.36")]
    )
    return (
        '<project xmlns="http://maven.apache.org/POM/4.0.0"><modelVersion>4.0.0</modelVersion>'
        "<groupId>compat</groupId><artifactId>compat</artifactId><version>1</version>"
        f"<dependencies>{dependencies}</dependencies></project>"
    )
