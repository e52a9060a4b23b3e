//! `consume --group`: members share partitions, take over partitions of others, and resume at the
//! committed offsets.

use std::collections::BTreeSet;
use std::io::{BufReader, Lines};
use std::process::ChildStderr;

use nix::sys::signal::Signal;

use crate::support::user::{Foreground, User};

const PARTITIONS: usize = 4;
/// Records of one `produce` command, spread evenly over the partitions.
const GO: usize = 400;

type Place = (u32, u64);

fn member(user: &User) -> Foreground {
    let words = ["consume", "t", "--group", "g", "--from-beginning"];
    user.spawn(&[&words[..], &["--format", "{partition} {offset}"]].concat())
}

fn produce(user: &User, count: usize) {
    user.ok(&["produce", "t", "--count", &count.to_string()]);
}

/// Waits until a member reports that it has this many partitions.
fn has_share(stderr: &mut Lines<BufReader<ChildStderr>>, partitions: usize) {
    let mut said = String::new();
    for line in stderr {
        let line = line.unwrap();
        if line.starts_with("group g, generation") {
            let share = line.rsplit_once("partition").map_or("", |(_, share)| share);
            let numbers = share.split(|c: char| !c.is_ascii_digit());
            if numbers.filter(|number| !number.is_empty()).count() == partitions {
                return;
            }
        }
        said = said + &line + "\n";
    }
    panic!("no share of {partitions} partitions: {said}");
}

fn place(line: &str) -> Place {
    let (partition, offset) = line.split_once(' ').unwrap();
    (partition.parse().unwrap(), offset.parse().unwrap())
}

/// Reads the next `count` records that a member prints.
fn printed(member: &mut Foreground, count: usize) -> BTreeSet<Place> {
    let lines = member.stdout.by_ref().take(count);
    let places: Vec<Place> = lines.map(|line| place(&line.unwrap())).collect();
    assert_eq!(places.len(), count, "the member ended early");
    let distinct: BTreeSet<Place> = places.iter().copied().collect();
    assert_eq!(distinct.len(), count, "a record was printed twice");
    distinct
}

/// Partition and offset of all records with the offsets `from..to`.
fn places(from: u64, to: u64) -> BTreeSet<Place> {
    let partitions = 0..PARTITIONS as u32;
    let of = |partition| (from..to).map(move |offset| (partition, offset));
    partitions.flat_map(of).collect()
}

#[test]
fn members_share_partitions_and_resume_at_committed_offsets_after_a_rebalance() {
    let user = User::new();
    user.up(&["--set", "group.initial.rebalance.delay.ms=0"]);
    let partitions = PARTITIONS.to_string();
    user.ok(&["topic", "create", "t", "--partitions", &partitions]);
    produce(&user, GO);

    let mut first = member(&user);
    has_share(&mut first.stderr, PARTITIONS);
    assert_eq!(printed(&mut first, GO), places(0, 100));
    let mut second = member(&user);
    has_share(&mut second.stderr, PARTITIONS / 2);
    has_share(&mut first.stderr, PARTITIONS / 2);

    // Each member has two partitions. The first member had committed the earlier records.
    produce(&user, GO);
    let mine = printed(&mut first, GO / 2);
    let yours = printed(&mut second, GO / 2);
    assert!(mine.is_disjoint(&yours), "{mine:?} and {yours:?}");
    assert_eq!(&mine | &yours, places(100, 200));

    // The session of the killed member expires, and the other member takes over.
    first.signal(Signal::SIGKILL);
    first.child.wait().unwrap();
    produce(&user, GO);
    has_share(&mut second.stderr, PARTITIONS);
    let mut missing = places(200, 300);
    while !missing.is_empty() {
        let place = place(&second.stdout.next().unwrap().unwrap());
        // Records that the killed member had not committed may be read again.
        assert!(place.1 >= 100, "{place:?} was committed long ago");
        missing.remove(&place);
    }

    second.signal(Signal::SIGINT);
    assert_eq!(second.child.wait().unwrap().code(), Some(0));
    produce(&user, PARTITIONS);
    let words = ["consume", "t", "--group", "g", "--max", &partitions];
    let data = user.data(&words);
    let read = data["messages"].as_array().unwrap();
    assert!(
        read.iter().all(|message| message["offset"] == 300),
        "{data}"
    );
    assert_eq!(data["positions"].as_array().unwrap().len(), PARTITIONS);
}

#[test]
fn a_consumer_group_keeps_consuming_after_the_coordinator_is_killed() {
    let user = User::new();
    user.up(&["--set", "group.initial.rebalance.delay.ms=0"]);
    user.ok(&[
        "topic",
        "create",
        "t",
        "--partitions",
        &PARTITIONS.to_string(),
    ]);
    produce(&user, GO);
    let mut reader = member(&user);
    assert_eq!(printed(&mut reader, GO), places(0, 100));
    // Any node may be the group's coordinator, so each node is killed once.
    for node in ["1", "2", "3"] {
        user.ok(&["kill", node]);
        user.ok(&["start", node]);
    }
    produce(&user, GO);
    // The member continues after the last record that it printed, committed or not.
    assert_eq!(printed(&mut reader, GO), places(100, 200));
    reader.signal(Signal::SIGINT);
    assert_eq!(reader.child.wait().unwrap().code(), Some(0));
}

#[test]
fn a_recreated_topic_does_not_inherit_committed_offsets() {
    let user = User::new();
    // The only coordinator is down while the topic is deleted and created again. It learns about
    // both when it loads the group.
    let settings = [
        "offsets.topic.num.partitions=1",
        "offsets.topic.replication.factor=1",
        "group.initial.rebalance.delay.ms=0",
    ];
    user.up(&settings.map(|setting| ["--set", setting]).concat());
    user.ok(&["topic", "create", "t", "--partitions", "1"]);
    user.ok(&["produce", "t", "--count", "100"]);
    let consume = ["consume", "t", "--group", "g", "--from-beginning"];
    user.ok(&[&consume[..], &["--max", "100"]].concat());

    user.ok(&["kill", "leader:__consumer_offsets/0"]);
    user.ok(&["topic", "delete", "t"]);
    user.ok(&["topic", "create", "t", "--partitions", "1"]);
    user.ok(&["produce", "t", "--count", "200"]);
    user.ok(&["start", "all"]);
    let read = user.data(&[&consume[..], &["--max", "1"]].concat());
    assert_eq!(read["messages"][0]["offset"], 0, "{read}");
}
