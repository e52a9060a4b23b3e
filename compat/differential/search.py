"""Draws random sequences until the time is over, and shrinks each new kind of difference."""

import os
import random
import tempfile
import time
from collections import Counter
from pathlib import Path

import hypothesis
from hypothesis import stateful
from hypothesis import strategies as st

from . import batches, deliberate
from .client import OPERATIONS
from .comparison import Comparison, replay
from .groups import NAMES
from .topics import COMPACTED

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
# The seeds take turns with these weights of operations. With all operations at once, few sequences would get far.
THEMES = [
    dict.fromkeys(OPERATIONS, 1),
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
    COMPACTION,
]


class Search:
    def __init__(self, brokers, seconds):
        self.brokers, self.began, self.seconds = brokers, time.monotonic(), seconds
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
            if difference and not difference.deliberate() and time.monotonic() - began > SLOW_SECONDS:
                self.left_out.add(step["operation"])

    def count(self, step, observed):
        name = step["operation"]
        # The responses to these requests are observed under the names of their members.
        members = {"join_group": [step.get("member")], "sync_group": NAMES}.get(name, [])
        responses = [observed, *(observed.get(member, {}) for member in members)]
        if observed.get("error") != "skipped":
            (self.failed if any(response.get("error") for response in responses) else self.succeeded)[name] += 1

    def conclude(self, difference):
        self.sequences += 1
        if difference and (listed := difference.deliberate()):
            self.listed[listed.name] += 1
        elif difference and difference.kind() not in self.found:
            print(f"  a difference after {time.monotonic() - self.began:.0f} s:", flush=True)
            short = shrink(self.brokers, difference)
            file = Path(tempfile.mkstemp(prefix="difference-", suffix=".jsonl")[1])
            file.write_text(short.sequence())
            self.found[difference.kind()] = file
            print(f"{short}\n  to repeat it: SEQUENCE={file} compat/run differential\n", flush=True)

    def report(self):
        print(f"  {self.sequences} sequences\n  {'operation':30} succeeded  failed")
        for name in OPERATIONS:
            print(f"  {name:30} {self.succeeded[name]:9} {self.failed[name]:7}")
        for name, count in self.listed.most_common():
            print(f"  {count} ended at the deliberate difference {name}")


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


def state_machine(search, weights):
    class Machine(stateful.RuleBasedStateMachine):
        def __init__(self):
            super().__init__()
            self.comparison = None if search.is_over() else Comparison(search.brokers)

        def teardown(self):
            if self.comparison:
                self.comparison.close()
                search.conclude(self.comparison.difference)

    def rule(name, strategies):
        def run(self, **arguments):
            step, comparison = {"operation": name, **arguments}, self.comparison
            # Hypothesis fills up its first sequences with one step.
            if comparison and comparison.can_continue() and comparison.steps[-2:] != [step] * 2:
                search.run(comparison, step)

        return stateful.rule(**strategies)(run)

    rules = {}
    for name, weight in weights.items():
        _, strategies = OPERATIONS[name]
        if weights is COMPACTION:
            strategies = {key: COMPACTION_ARGUMENTS.get(key, strategy) for key, strategy in strategies.items()}
        for copy in range(weight):
            rules[f"{name}_{copy}"] = rule(name, strategies)
            rules[f"{name}_{copy}"].__name__ = f"{name}_{copy}"
    return type("Machine", (Machine,), rules)


def search(brokers, seconds):
    seed = int(os.environ.get("SEED", random.getrandbits(32)))
    print(f"  SEED={seed}", flush=True)
    state = Search(brokers, seconds)
    settings = hypothesis.settings(
        max_examples=SEQUENCES_PER_SEED,
        stateful_step_count=STEPS,
        phases=[hypothesis.Phase.generate],
        deadline=None,
        database=None,
        suppress_health_check=list(hypothesis.HealthCheck),
    )
    while not state.is_over():
        machine = state_machine(state, THEMES[seed % len(THEMES)])
        stateful.run_state_machine_as_test(hypothesis.seed(seed)(machine), settings=settings)
        seed += 1
    state.report()
    deliberate.write_page()
    assert not state.found, f"{len(state.found)} kinds of differences are not listed"
