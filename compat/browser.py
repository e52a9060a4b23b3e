"""The browser page and the HTML reports, in headless Chromium."""

from functools import partial

from cluster import Cluster
from registries import INSTALLED, need, npm, run

QUICK = "^page$"


def check(binary, program, *options):
    need("chromium", "chromium")
    command = npm("playwright-core@{}")(INSTALLED / "playwright", "1.66.1")
    with Cluster(binary, options=options) as cluster:
        variables = {**cluster.environment(), "CHRONIK_CLUSTER": cluster.name}
        run(*command(f"browser/{program}"), env=variables, cwd=cluster.folder.name, timeout=600)


def cases(binary):
    page = partial(check, binary, "page.js", "--schema-registry")
    yield "page", page
    yield "page with SASL, TLS and relays", partial(page, "--sasl", "--tls", "--client-links")
    yield "reports", partial(check, binary, "reports.js", "--client-links")
