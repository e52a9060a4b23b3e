"""Runs `crash-test` on a service of a compose file. These cases are part of `compat/run containers`."""

import json
import re
import shutil
import signal
import socket
import subprocess
import sys
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import services
from applications import EXAMPLES
from docker import (
    IDLE,
    TEST_CONTAINERS,
    docker,
    free_ports,
    is_healthy,
    kcat_image,
    machine_service,
    stack,
    succeeds,
    with_free_ports,
)
from production import until


@contextmanager
def sink_stack(binary):
    """Yields examples/compose without an import, with this machine's PostgreSQL and Python in place of the images."""
    programs = services.server_programs()
    script = f"""cd /var/lib/data
    if [ ! -d pg ]; then
        {programs}/initdb --no-sync --username=shop --auth=trust pg
        echo "host all all all trust" >>pg/pg_hba.conf
        echo "create database shop" | {programs}/postgres --single -D pg postgres
        {programs}/postgres --single -D pg shop </docker-entrypoint-initdb.d/schema.sql
    fi
    exec {programs}/postgres -F -D pg -h 0.0.0.0 -k /tmp"""
    text = (EXAMPLES / "compose/compose.yml").read_text().replace("    build: ../postgres\n", "")
    with stack(binary) as project:
        variables = {"PYTHONPATH": str(services.packages()), "PATH": f"{Path(sys.executable).parent}:/usr/bin:/bin"}
        database = machine_service(command=["/bin/sh", "-ec", script], user="nobody", stop_signal="SIGINT")
        billing = machine_service(working_dir="/app", environment=variables)
        add_shared_parts(project, database, billing)
        override = {
            "services": {"db": database, "billing": billing, "kafka": {"image": kcat_image(), "command": IDLE}},
            "networks": {"default": {"name": f"{project.folder.name}-named"}},
            "volumes": {"state": {"name": f"{project.folder.name}-state"}},
        }
        (project.folder / "docker-compose.yml").write_text(
            with_free_ports(text).replace("../postgres", str(services.SINKS))
        )
        (project.folder / "docker-compose.override.yml").write_text(json.dumps(override))
        project.compose = partial(project.run, "docker", "compose")
        yield project


def add_shared_parts(project, database, billing):
    """Gives the services what a copy of their project would share with them: files, a volume, a name and a port."""
    shutil.copytree(services.SINKS, project.folder / "app")
    (project.folder / "data").mkdir()
    (project.folder / "data").chmod(0o777)
    database["volumes"].append("./data:/var/lib/data")
    database |= {"container_name": f"{project.folder.name}-db", "ports": [f"{free_ports(1)[0]}:5432"]}
    billing["volumes"] += ["./app:/app", "state:/state"]
    (project.folder / "app/at_start.sh").touch()
    script = 'sh /app/at_start.sh || true; hostname | tee -a /app/starts >>/state/starts; exec "$$@"'
    billing["entrypoint"] = ["/bin/sh", "-ec", script, "sh"]


def start_crash_test(project, sink, *options):
    rule = "--expect=orders.id => postgres:invoices.order_id"
    words = [project.binary, "crash-test", "--json", rule, *options, "--", "docker", "compose", "up", "billing"]
    return subprocess.Popen(
        words,
        cwd=project.folder,
        env=project.variables | {"SINK": sink},
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        text=True,
        # A background job inherits an ignored SIGINT.
        preexec_fn=partial(signal.signal, signal.SIGINT, signal.SIG_DFL),
    )


def sink(binary, name):
    """The sink gets the same verdict and the same rounds as on the host."""
    with sink_stack(binary) as project:
        with start_crash_test(project, name) as test:
            result = json.loads(test.communicate(timeout=1800)[0])
        assert not private_objects()
    assert result["data"], result
    with services.postgres() as url:
        code, on_host = services.crash_test(binary, url, [f"{name}.py"])
    assert test.returncode == code == (1 if services.FAILING_ROUNDS[name] else 0), result["data"]["text"]
    rounds = [[(round["round"], round["result"]) for round in data["rounds"]] for data in (result["data"], on_host)]
    assert rounds[0] == rounds[1], rounds


def private_objects():
    """The names of the containers, networks and volumes of all private compose projects."""
    lists = ["ps", "--all", "--format={{.Names}} {{.Labels}}"], ["network", "ls"], ["volume", "ls"]
    return [name for words in lists for name in re.findall(r"\bchronik-copy-\S+", docker(*words))]


def state_of_stack(project):
    """The rows, the files and the containers of the user's own stack."""
    psql = ["exec", "-T", "db", services.server_programs() / "psql", "-h/tmp", "-Ushop", "-Atc"]
    containers = sorted(project.compose("ps", "--all", "--quiet").split())
    return {
        "rows": project.compose(*psql, "select * from invoices union all select * from seen"),
        "files": {path: path.read_bytes() for path in (project.folder / "app").rglob("*") if path.is_file()},
        "volume": project.compose("exec", "-T", "billing", "cat", "/state/starts"),
        "containers": docker("inspect", "--format={{.Id}} {{.State.StartedAt}} {{.State.Status}}", *containers),
    }


def dial_published_port_at_start(project):
    """Lets the service add a row to the running stack, through an address that is not in the compose file."""
    bridge = docker("network", "inspect", "--format={{(index .IPAM.Config 0).Gateway}}", "bridge").strip()
    port = project.compose("port", "db", "5432").strip().rpartition(":")[2]
    insert = "insert into invoices select max(order_id) + 1 from invoices"
    psql = f"PGCONNECT_TIMEOUT=2 {services.server_programs()}/psql -h {bridge} -p {port} -Ushop -c '{insert}'"
    (project.folder / "app/at_start.sh").write_text(psql)


def beside_running_stack(binary, how):
    """The test changes nothing in the user's own stack, and leaves nothing behind, even if it is ended by `how`."""
    with sink_stack(binary) as project:
        project.compose("up", "--detach", "db")
        psql = ["exec", "-T", "db", services.server_programs() / "psql", "-h/tmp", "-Ushop", "-c"]
        insert = ["docker", "compose", "--project-directory", project.folder, *psql, "insert into invoices values (1)"]
        until("the database has a row", partial(succeeds, *insert))
        dial_published_port_at_start(project)
        project.compose("up", "--detach", "--no-deps", "billing")
        until("the service has started", (project.folder / "app/starts").exists)
        before = state_of_stack(project)
        assert len(before["rows"].split()) == 2, "the service of the user's own stack did not reach the published port"
        with start_crash_test(project, "fixed") as test:
            until("a round has ended", (project.folder / "report/junit.xml").exists)
            assert private_objects()
            test.send_signal(how)
        if how == signal.SIGKILL:
            until("the watchdog has removed the private project", lambda: not private_objects())
        assert not private_objects() and state_of_stack(project) == before


def assert_no_verdict(test, reason):
    error = json.loads(test.communicate(timeout=600)[0])["error"]
    assert test.returncode == 5 and reason in error["message"], error


def stopped_forwarder(binary):
    """The service cannot reach the cluster any more, which is not its fault."""
    with sink_stack(binary) as project, start_crash_test(project, "fixed", "--only=no-fault", "--timeout=10s") as test:
        until("the service runs", partial(docker, "ps", "--quiet", TEST_CONTAINERS))
        docker("stop", docker("ps", "--quiet", "--filter=label=dev.chronik.forwarder", "--filter=name=-copy-").strip())
        assert_no_verdict(test, "a forwarder was stopped")


def imported_project(binary):
    """The project's own cluster keeps its ports and its forwarders, and gets no record of the test."""
    with sink_stack(binary) as project:
        project.chronik("init", "--from", "docker-compose.yml")
        project.chronik("up", "-d")
        files = "docker-compose.yml:docker-compose.override.yml:chronik.override.yml"
        project.variables["COMPOSE_FILE"] = files
        project.compose("up", "--wait", "kafka")
        with start_crash_test(project, "fixed", "--only=no-fault") as test:
            output = test.communicate(timeout=600)[0]
        assert test.returncode == 0, output
        assert "orders" not in project.chronik("topic", "list") and is_healthy(project, "kafka")


def exited_database(binary):
    """The service fails because its database has exited, and the test says so."""
    with sink_stack(binary) as project:
        add_file(project, "{services: {db: {command: [/bin/sh, -c, exit 3]}}}")
        words = [binary, "crash-test", "--", "docker", "compose", "up", "billing"]
        test = subprocess.run(
            words, cwd=project.folder, env=project.variables, capture_output=True, text=True, timeout=600
        )
    assert test.returncode == 5 and "db has exited with code 3" in test.stderr, test.stderr


def add_file(project, text):
    """Adds a compose file to those that Compose reads by default."""
    files = project.variables.get("COMPOSE_FILE", "docker-compose.yml:docker-compose.override.yml").split(":")
    files.append(f"change-{len(files)}.yml")
    (project.folder / files[-1]).write_text(text)
    project.variables["COMPOSE_FILE"] = ":".join(files)


def hints_of_refusals(binary):
    """A service has each obstacle to a private copy. Following the hint of each refusal leads to a PASS."""
    with sink_stack(binary) as project, socket.create_server(("", 0)) as taken:
        port = taken.getsockname()[1]
        # By a part of the hint: the keys of the service that cause the refusal, and those that follow the hint.
        changes = {
            "`!reset`": ("privileged: true", "privileged: !reset null"),
            "as in db:5432": (
                f"environment: {{DATABASE_URL: 'postgresql://shop@host.docker.internal:{port}/shop'}}",
                "environment: {DATABASE_URL: 'postgresql://shop@db:5432/shop'}",
            ),
            "`extra_hosts`": ("extra_hosts: ['laptop:host-gateway']", "extra_hosts: !reset []"),
            "name of a compose service": ("environment: {DB_HOST: 172.17.0.1}", "environment: {DB_HOST: db}"),
            "such as kafka:9092": (
                "environment: {KAFKA_BROKERS: 'kafka.example.com:9092'}",
                "environment: {KAFKA_BROKERS: 'kafka:9092'}",
            ),
            "with :ro": ("volumes: ['./large:/large']", "volumes: ['./large:/large:ro']"),
        }
        # By a part of the hint: a command that would reach the running stack.
        resets = {
            "in that command": f"docker exec {project.folder.name}-db true",
            "that has the port": f"echo localhost:{port}",
        }
        with open(project.folder / "large", "w") as file:
            file.truncate(3 << 30)
        add_file(project, f"{{services: {{db: {{ports: ['{port}:5432']}}}}}}")
        for cause, _ in changes.values():
            add_file(project, f"{{services: {{billing: {{{cause}}}}}}}")

        while True:
            reset = " && ".join(["docker compose exec -T db true", f"{binary} topic list", *resets.values()])
            with start_crash_test(project, "fixed", "--only=no-fault", f"--reset={reset}") as test:
                result = json.loads(test.communicate(timeout=600)[0])
            if result["data"]:
                break
            hints = " ".join(result["error"]["hints"])
            part = next((part for part in [*changes, *resets] if part in hints), None)
            assert part, result
            if not resets.pop(part, None):
                add_file(project, f"{{services: {{billing: {{{changes.pop(part)[1]}}}}}}}")
    assert test.returncode == 0 and not changes and not resets, (result, changes, resets)


def cases(binary):
    for case in stopped_forwarder, imported_project, exited_database, hints_of_refusals:
        yield case.__name__, partial(case, binary)
    for name in "two_transactions", "fixed":
        yield f"sink {name}", partial(sink, binary, name)
    for how in signal.SIGINT, signal.SIGKILL:
        yield f"crash-test ends by {how.name}", partial(beside_running_stack, binary, how)
