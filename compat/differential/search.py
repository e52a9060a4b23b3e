"""Draws random sequences until the time is over, and shrinks each new kind of difference."""

import os
import random
import re
import tempfile
import time
from collections import Counter, namedtuple
from pathlib import Path

import hypothesis
from hypothesis import stateful
from hypothesis import strategies as st

from . import acls, batches, deliberate, principals
from .client import OPERATIONS, mostly
from .comparison import Comparison, replay
from .groups import NAMES
from .topics import COMPACTED

# `weights` has those of the operations. `arguments` replaces their strategies, and may add a `user`.
Theme = namedtuple("Theme", "weights arguments", defaults=[{}])

STEPS = 60
SEQUENCES_PER_SEED = 12
# An operation is left out after it has needed this many seconds to show a difference, mostly by a timeout.
SLOW_SECONDS = 4
# In this theme, all operations use the only partition of the compacted topic, and batches that it stores.
COMPACTION = {
    "produce": 10,
    **dict.fromkeys(["compact", "advance_log_start", "produce_idempotently", "end_transaction"], 3),
    **dict.fromkeys(["produce_in_transaction", "delete_records", "fetch", "restart"], 1),
    **dict.fromkeys(["list_offsets", "list_offsets_of_all_records"], 1),
}
COMPACTION_ARGUMENTS = {"topic": st.just(COMPACTED), "partition": st.just(0), **batches.STORED_BATCH}
# These operations would end each sequence, so only stored sequences have them.
ALWAYS_DIFFERENT = {"delete_offsets_topic"}
# The seeds take turns with these weights of operations. With all operations at once, few sequences would get far.
WEIGHTS = [
    {name: 1 for name in OPERATIONS if name not in acls.ONLY_WITH_AUTHORIZER | ALWAYS_DIFFERENT},
    {
        "produce": 10,
        **dict.fromkeys(["produce_idempotently", "fetch", "list_offsets", "list_offsets_of_all_records"], 4),
        **dict.fromkeys(["offset_for_leader_epoch", "delete_records", "alter_config", "restart"], 1),
        **dict.fromkeys(["expire_records", "compact", "create_topic_again"], 1),
    },
    {
        "produce_in_transaction": 8,
        **dict.fromkeys(["end_transaction", "commit_offset_in_transaction", "fetch"], 4),
        **dict.fromkeys(["init_producer", "fetch_offsets", "list_offsets"], 2),
        **dict.fromkeys(["let_transaction_time_out", "describe_transaction", "commit_offset", "restart"], 1),
        **dict.fromkeys(["delete_records", "expire_records", "compact", "create_topic_again"], 1),
    },
    {
        **dict.fromkeys(["join_group", "sync_group", "rejoin_all", "commit_offset"], 4),
        **dict.fromkeys(["leave_group", "heartbeat", "describe_group", "fetch_offsets"], 3),
        **dict.fromkeys(["delete_group", "delete_offset", "commit_offset_in_transaction", "end_transaction"], 1),
        **dict.fromkeys(["create_topic_again", "delete_topic", "restart"], 1),
    },
    {
        "commit_with_member_epoch": 8,
        **dict.fromkeys(["join_assigned_group", "consumer_heartbeat", "heartbeat_of_all_members"], 5),
        **dict.fromkeys(["fetch_with_member_epoch", "describe_assigned_group", "alter_credential"], 2),
        **dict.fromkeys(["end_transaction", "create_topic_again", "create_partitions", "restart"], 1),
    },
]
THEMES = [*map(Theme, WEIGHTS), Theme(COMPACTION, COMPACTION_ARGUMENTS)]


def sending(apis):
    """The weight 1 for each operation in which a user sends an API that matches this pattern."""
    return {name: 1 for name, sent in principals.USER_APIS.items() if any(re.search(apis, api) for api in sent)}


CHANGES_OF_ACLS = {"create_acls": 4, "allow_operations": 3, "delete_acls": 1}
ACL_WEIGHTS = [
    {**sending(""), "use_malformed_acl": 1, **CHANGES_OF_ACLS},
    {**sending("Acls|Metadata|InitProducerId|Cluster|Quorum|LogDirs|Elect|Reassign|Scram|Quotas"), **CHANGES_OF_ACLS},
    {**sending("Topic|Metadata|CreatePartitions|Config|Produce$|Records|^Fetch|ListOffsets|Epoch"), **CHANGES_OF_ACLS},
    {
        **sending("^(Describe|List|Delete|Leave)Group|^Heartbeat|^Offset(Commit|Fetch|Delete)|Coordinator"),
        **{"join_group": 4, "sync_group": 3, "commit_offset": 2, **CHANGES_OF_ACLS},
    },
    {
        **sending("ConsumerGroup|(List|Delete)Groups"),
        **{"join_assigned_group": 3, "commit_with_member_epoch": 2, "fetch_with_member_epoch": 1, **CHANGES_OF_ACLS},
    },
    {**sending("Txn|Transactions|Producer|OffsetFetch"), "produce_in_transaction": 3, **CHANGES_OF_ACLS},
    {**sending("Metadata|InitProducerId"), **CHANGES_OF_ACLS, "describe_acls": 5, "delete_acls": 3, "restart": 1},
]
# The other themes cover invalid batches and commits.
ACL_ARGUMENTS = {**batches.STORED_BATCH, "metadata": mostly(0, 5), "user": acls.USERS}
ACL_THEMES = [Theme(weights, ACL_ARGUMENTS) for weights in ACL_WEIGHTS]


class Search:
    def __init__(self, seconds):
        self.began, self.seconds = time.monotonic(), seconds
        self.denied = Counter()
        self.sequences, self.succeeded, self.failed = 0, Counter(), Counter()
        self.listed, self.found = Counter(), {}
        self.left_out = set()

    def is_over(self):
        return time.monotonic() - self.began > self.seconds

    def run(self, comparison, step):
        if step["operation"] not in self.left_out:
            began = time.monotonic()
            self.count(step, comparison.run(step))
            difference = comparison.difference
            listed = difference and difference.deliberate()
            if listed and not listed.is_lasting:
                self.listed[listed.name] += 1
                comparison.forget_last_step()
            elif difference and not listed and time.monotonic() - began > SLOW_SECONDS:
                self.left_out.add(step["operation"])

    def count(self, step, observed):
        name = step["operation"]
        # The responses to these requests are observed under the names of their members.
        members = {"join_group": [step.get("member")], "sync_group": NAMES}.get(name, [])
        responses = [observed, *(observed.get(member, {}) for member in members)]
        if observed.get("error") != "skipped":
            (self.failed if any(response.get("error") for response in responses) else self.succeeded)[name] += 1
            self.denied[name] += "AUTHORIZATION_FAILED" in str(observed)

    def conclude(self, brokers, difference):
        self.sequences += 1
        if difference and (listed := difference.deliberate()):
            self.listed[listed.name] += 1
        elif difference and difference.kind() not in self.found:
            print(f"  a difference after {time.monotonic() - self.began:.0f} s, {brokers}:", flush=True)
            short = shrink(brokers, difference)
            file = Path(tempfile.mkstemp(prefix="difference-", suffix=".jsonl")[1])
            file.write_text(short.sequence())
            self.found[difference.kind()] = file
            print(f"{short}\n  to repeat it: SEQUENCE={file} compat/run differential\n", flush=True)

    def report(self, themes):
        print(f"  {self.sequences} sequences, {self.succeeded.total() + self.failed.total()} operations")
        print(f"  {'operation':40} succeeded  failed  with a denial")
        for name in OPERATIONS:
            if any(name in theme.weights for theme in themes):
                print(f"  {name:40} {self.succeeded[name]:9} {self.failed[name]:7} {self.denied[name]:14}")
        for name, count in self.listed.most_common():
            print(f"  {count} showed the deliberate difference {name}")


def shrink(brokers, difference):
    """Leaves out steps while the same kind of difference remains.

    An attempt takes up to seconds. Hypothesis's own shrinker would make hundreds, most of them for the arguments.
    """
    size = len(difference.steps) // 2
    while size:
        start = 0
        while start + size < len(difference.steps):
            shorter = replay(brokers, difference.steps[:start] + difference.steps[start + size :]).difference
            if shorter and shorter.kind() == difference.kind() and not shorter.deliberate():
                difference = shorter
            else:
                start += size
        size //= 2
    return difference


def state_machine(search, brokers, theme):
    class Machine(stateful.RuleBasedStateMachine):
        def __init__(self):
            super().__init__()
            self.comparison = None if search.is_over() else Comparison(brokers)

        def teardown(self):
            if self.comparison:
                self.comparison.close()
                search.conclude(brokers, self.comparison.difference)

    def rule(name, strategies):
        def run(self, **arguments):
            step, comparison = {"operation": name, **arguments}, self.comparison
            # Hypothesis fills up its first sequences with one step.
            if comparison and comparison.can_continue() and comparison.steps[-2:] != [step] * 2:
                search.run(comparison, step)

        return stateful.rule(**strategies)(run)

    rules = {}
    for name, weight in theme.weights.items():
        _, strategies = OPERATIONS[name]
        keys = [*strategies, "user"] if name in principals.REUSED else strategies
        strategies = strategies | {key: theme.arguments[key] for key in keys if key in theme.arguments}
        for copy in range(weight):
            rules[f"{name}_{copy}"] = rule(name, strategies)
            rules[f"{name}_{copy}"].__name__ = f"{name}_{copy}"
    return type("Machine", (Machine,), rules)


def search(pairs, themes, seconds):
    """The seed chooses the theme, and one of the pairs of brokers."""
    seed = int(os.environ.get("SEED", random.getrandbits(32)))
    print(f"  SEED={seed}", flush=True)
    state = Search(seconds)
    settings = hypothesis.settings(
        max_examples=SEQUENCES_PER_SEED,
        stateful_step_count=STEPS,
        phases=[hypothesis.Phase.generate],
        deadline=None,
        database=None,
        suppress_health_check=list(hypothesis.HealthCheck),
    )
    while not state.is_over():
        machine = state_machine(state, pairs[seed // len(themes) % len(pairs)], themes[seed % len(themes)])
        stateful.run_state_machine_as_test(hypothesis.seed(seed)(machine), settings=settings)
        seed += 1
    state.report(themes)
    deliberate.write_page()
    assert not state.found, f"{len(state.found)} kinds of differences are not listed"
