//! Tests of splits in memory and on disk, restarts, damaged files and retention.

use std::fs;

use chronik_node::CompactedWriter;
use chronik_protocol::records::{self, BatchHeader};

use super::*;

fn on_disk(fixture: &Fixture) -> Vec<PathBuf> {
    let mut found: Vec<PathBuf> = fs::read_dir(fixture.home())
        .map(|entries| entries.map(|entry| entry.unwrap().path()).collect())
        .unwrap_or_default();
    found.sort();
    found
}

/// Checks that each record is found exactly once.
fn is_complete(fixture: &Fixture) {
    let (start, end) = (fixture.log.log_start(), fixture.below());
    assert_eq!(fixture.count(Query::All), (end - start) as u64);
    assert_eq!(fixture.index.first_unindexed_offset(end), end);
    for n in [start, start.midpoint(end), end - 1] {
        assert_eq!(fixture.find(term(path("n"), n)), [n]);
    }
}

#[test]
fn the_search_index_writes_to_disk_only_after_enough_records_have_accumulated() {
    let mut fixture = Fixture::new();
    fixture.push_many(300);
    fixture.settle();
    assert_eq!(on_disk(&fixture).len(), 0);
    is_complete(&fixture);
    fixture.push_many(2_500);
    fixture.settle();
    let levels: Vec<(u64, bool)> = fixture
        .index
        .splits()
        .iter()
        .map(|split| (split.metadata().records, split.is_on_disk()))
        .collect();
    assert_eq!(levels, [(300, true), (2_000, true), (500, false)]);
    assert_eq!(on_disk(&fixture).len(), 2);
    is_complete(&fixture);
}

#[test]
fn all_records_stay_searchable_after_many_small_index_updates_are_merged() {
    let mut fixture = Fixture::new();
    for _ in 0..64 {
        fixture.push_many(10);
        fixture.settle();
    }
    assert!(fixture.index.splits().len() < 16);
    is_complete(&fixture);
    let bytes = fixture.index.in_memory_bytes();
    assert!(bytes > 0);
    assert!(fixture.index.move_to_disk().unwrap());
    assert_eq!(fixture.index.in_memory_bytes(), 0);
    assert!(!fixture.index.move_to_disk().unwrap());
    is_complete(&fixture);
    let stats = fixture.index.stats(fixture.below());
    assert_eq!((stats.records, stats.lag, stats.splits), (640, 0, 1));
}

#[test]
fn the_search_index_merges_small_index_files_into_larger_ones() {
    let mut fixture = Fixture::new();
    fixture.push_many(34_000);
    fixture.settle();
    let sizes: Vec<u64> = fixture
        .index
        .splits()
        .iter()
        .map(|split| split.metadata().records)
        .collect();
    assert_eq!(sizes, [16_000, 16_000, 2_000]);
    assert_eq!(on_disk(&fixture).len(), 3);
    is_complete(&fixture);
}

#[test]
fn the_search_index_reuses_the_files_on_disk_after_a_restart() {
    let mut fixture = Fixture::new();
    fixture.push_many(4_100);
    fixture.settle();
    let before = on_disk(&fixture);
    fixture.restart();
    assert_eq!(fixture.count(Query::All), 0);
    fixture.settle();
    is_complete(&fixture);
    assert_eq!(on_disk(&fixture), before);
}

#[test]
fn a_search_finds_only_records_below_the_high_watermark() {
    let mut fixture = Fixture::new();
    fixture.push_many(250);
    // The high watermark is always between batches. If it were inside one, the whole batch would
    // wait.
    for below in [100, 123] {
        fixture.settle_below(below);
        assert_eq!(fixture.count(Query::All), 100);
        assert_eq!(fixture.index.first_unindexed_offset(250), 100);
        assert_eq!(fixture.index.first_gap_len(250), 150);
    }
    fixture.settle();
    is_complete(&fixture);
}

#[test]
fn a_search_does_not_wait_for_a_large_backlog_of_records_to_be_indexed() {
    let mut fixture = Fixture::new();
    fixture.push_many(2_500);
    let below = fixture.below();
    let long = Instant::now() + Duration::from_mins(1);
    let mut turn = fixture.index.blocking_lock();
    fixture.index.catch_up(&mut turn, below, long);
    let stats = fixture.index.stats(below);
    assert_eq!((stats.records, stats.indexed_to, stats.lag), (0, 0, 2_500));
    // The indexing thread builds one split on disk. A search can index the rest.
    assert!(fixture.index.index_next_chunk(&mut turn, below).unwrap());
    assert_eq!(fixture.index.stats(below).lag, 500);
    let over = Instant::now();
    fixture.index.catch_up(&mut turn, below, over);
    assert_eq!(fixture.index.stats(below).lag, 500, "no time, no indexing");
    fixture.index.catch_up(&mut turn, below, long);
    assert_eq!(fixture.index.stats(below).lag, 0);
    drop(turn);
    is_complete(&fixture);
}

/// Damages the second of three splits, restarts, and checks that all records are found again.
fn heals_from(damage: impl Fn(&std::path::Path)) {
    let mut fixture = Fixture::new();
    fixture.push_many(6_100);
    fixture.settle();
    let splits = on_disk(&fixture);
    assert_eq!(splits.len(), 3);
    damage(&splits[1]);
    fixture.restart();
    fixture.settle();
    is_complete(&fixture);
    let again = on_disk(&fixture);
    assert_eq!(again, splits, "the bad split is gone, and is built again");
    fixture.restart();
    fixture.settle();
    is_complete(&fixture);
}

/// The file of a split with this extension.
fn file(split: &std::path::Path, ending: &str) -> PathBuf {
    let mut files = fs::read_dir(split)
        .unwrap()
        .map(|file| file.unwrap().path());
    files
        .find(|file| file.to_string_lossy().ends_with(ending))
        .unwrap()
}

#[test]
fn the_search_index_rebuilds_a_file_with_a_flipped_bit_after_a_restart() {
    for ending in [".idx", ".term", ".pos", ".fast", ".fieldnorm"] {
        heals_from(|split| {
            let file = file(split, ending);
            let mut bytes = fs::read(&file).unwrap();
            let middle = bytes.len() / 3;
            bytes[middle] ^= 4;
            fs::write(&file, bytes).unwrap();
        });
    }
}

#[test]
fn the_search_index_recovers_from_a_missing_index_file() {
    heals_from(|split| fs::remove_file(file(split, ".fast")).unwrap());
    heals_from(|split| fs::remove_file(file(split, "meta.json")).unwrap());
    heals_from(|split| fs::remove_file(file(split, "manifest")).unwrap());
}

#[test]
fn the_search_index_recovers_from_a_truncated_index_file() {
    for ending in ["manifest", "meta.json", ".term", ".store"] {
        heals_from(|split| {
            let file = file(split, ending);
            let bytes = fs::read(&file).unwrap();
            fs::write(&file, &bytes[..bytes.len() / 2]).unwrap();
        });
    }
}

#[test]
fn a_search_returns_an_error_if_an_index_file_is_truncated() {
    for ending in [".idx", ".fast"] {
        let mut fixture = Fixture::new();
        fixture.push_many(2_000);
        fixture.settle();
        fixture.restart();
        fixture.settle();
        let splits = on_disk(&fixture);
        let cut = fs::File::options()
            .write(true)
            .open(file(&splits[0], ending));
        cut.unwrap().set_len(10).unwrap();
        let failed = fixture.refuses(term(path("word"), "w3"));
        assert!(
            matches!(failed, SearchError::Unreadable(_)),
            "{ending}: {failed}"
        );
        fixture.index.request_integrity_check();
        fixture.settle();
        is_complete(&fixture);
    }
}

#[test]
fn a_loaded_index_stays_searchable_after_index_files_are_deleted() {
    let mut fixture = Fixture::new();
    fixture.push_many(2_000);
    fixture.settle();
    fs::remove_dir_all(&on_disk(&fixture)[0]).unwrap();
    is_complete(&fixture);
}

#[test]
fn reopening_a_search_index_removes_half_written_files_and_those_of_other_partitions() {
    let mut fixture = Fixture::new();
    fixture.push_many(6_100);
    fixture.settle();
    let splits = on_disk(&fixture);
    let manifest = splits[1].join("manifest");
    let other = GroupId::partition(group().topic, 4).topic.to_string();
    assert_eq!(other, group().topic.to_string());
    let mut other = index(
        GroupId::partition(group().topic, 4),
        &fixture.log,
        fixture.home().join("other"),
    );
    let mut turn = other.blocking_lock();
    other.index_next_chunk(&mut turn, fixture.below()).unwrap();
    drop(turn);
    let foreign = fs::read_dir(fixture.home().join("other"))
        .unwrap()
        .next()
        .unwrap()
        .unwrap();
    fs::remove_dir_all(&splits[0]).unwrap();
    fs::rename(foreign.path(), &splits[0]).unwrap();
    fs::create_dir(fixture.home().join("building-chunk")).unwrap();
    fs::write(fixture.home().join("building-chunk").join("half"), "x").unwrap();
    other = index(group(), &fixture.log, fixture.home());
    fixture.index = other;
    fixture.settle();
    is_complete(&fixture);
    assert_eq!(on_disk(&fixture), splits);
    assert!(manifest.exists());
}

#[test]
fn a_restart_deletes_index_files_left_over_from_a_merge() {
    let mut fixture = Fixture::new();
    fixture.push_many(16_000);
    let mut turn = fixture.index.blocking_lock();
    while fixture
        .index
        .index_next_chunk(&mut turn, fixture.below())
        .unwrap()
    {}
    drop(turn);
    let aside = fixture.directory.path().join("aside");
    let small = on_disk(&fixture);
    assert_eq!(small.len(), 8);
    fs::create_dir(&aside).unwrap();
    let copy = aside.join("one");
    fs::create_dir(&copy).unwrap();
    for file in fs::read_dir(&small[2]).unwrap() {
        let file = file.unwrap().path();
        fs::copy(&file, copy.join(file.file_name().unwrap())).unwrap();
    }
    while fixture.index.merge_splits().unwrap() {}
    fs::rename(&copy, &small[2]).unwrap();
    assert_eq!(on_disk(&fixture).len(), 2);
    fixture.restart();
    fixture.settle();
    is_complete(&fixture);
    assert_eq!(on_disk(&fixture).len(), 1);
}

#[test]
fn the_search_index_is_rebuilt_after_indexed_records_are_replaced_in_the_log() {
    let mut fixture = Fixture::new();
    fixture.push_many(2_000);
    fixture.push_many(2_000);
    fixture.settle();
    assert_eq!(on_disk(&fixture).len(), 2);
    // A majority lost its disks with committed records, and other records took their place.
    let last = fixture.log.state().last.unwrap();
    let kept = LogPosition {
        term: 1,
        index: last.index - 20,
    };
    fixture.log.truncate_after(Some(kept)).unwrap();
    fixture.term = 2;
    for _ in 0..20 {
        fixture.push(&["another history"; 100]);
    }
    fixture.restart();
    fixture.settle();
    assert_eq!(fixture.count(Query::All), 4_000);
    assert_eq!(fixture.count(any_of(Field::AllText, "history")), 2_000);
    assert_eq!(fixture.find(term(path("n"), 2_500)), [0_i64; 0]);
}

#[test]
fn a_search_does_not_return_records_removed_by_retention() {
    let mut fixture = Fixture::new();
    fixture.push_many(6_500);
    fixture.settle();
    assert_eq!(on_disk(&fixture).len(), 3);
    let middle = LogPosition { term: 1, index: 24 };
    fixture.log.purge(middle).unwrap();
    assert_eq!(fixture.log.log_start(), 2_500);
    assert_eq!(fixture.count(Query::All), 4_000);
    assert_eq!(fixture.find(term(path("n"), 2_050)), [0_i64; 0]);
    assert_eq!(fixture.read(&[2_050, 2_500]).len(), 1);
    fixture.settle();
    assert_eq!(
        on_disk(&fixture).len(),
        2,
        "the split below the log start is gone"
    );
    is_complete(&fixture);
}

/// Compacts the log up to an offset: keeps each tenth record.
fn compact(log: &GroupLog, upto: i64) {
    let mut writer = CompactedWriter::new(log, 0, u64::MAX);
    let batches = log.read_batches(0, upto, usize::MAX).unwrap();
    for batch in records::split(batches).unwrap() {
        let header = BatchHeader::parse(&batch).unwrap();
        let kept = records::filter(&batch, |record| record.offset % 10 == 0).unwrap();
        let (kept, end) = (kept.unwrap(), header.last_offset() + 1);
        writer.add(&kept, header.max_timestamp, end).unwrap();
    }
    writer.finish(upto, 0).unwrap();
}

#[test]
fn a_search_does_not_return_records_removed_by_compaction() {
    let mut fixture = Fixture::new();
    fixture.push_many(4_500);
    fixture.settle();
    compact(&fixture.log, 3_000);
    assert_eq!(fixture.read(&[7, 10]).len(), 1);
    fixture.settle();
    let is_complete = |fixture: &Fixture| {
        assert_eq!(fixture.count(Query::All), 300 + 1_500);
        assert_eq!(fixture.find(term(path("n"), 1_007)), [0_i64; 0]);
        assert_eq!(fixture.find(term(path("n"), 1_010)), [1_010]);
        assert_eq!(fixture.index.first_gap_len(fixture.below()), 0);
    };
    is_complete(&fixture);
    fixture.restart();
    fixture.settle();
    is_complete(&fixture);
    compact(&fixture.log, 4_500);
    fixture.settle();
    assert_eq!(fixture.count(Query::All), 450);
}

#[test]
fn a_search_does_not_return_records_deleted_by_a_client() {
    let mut fixture = Fixture::new();
    fixture.push_many(4_500);
    fixture.settle();
    // This offset is in the middle of a batch and of a split.
    fixture.log.raise_log_start(2_050);
    is_complete(&fixture);
    assert_eq!(fixture.find(term(path("n"), 2_049)), [0_i64; 0]);
    assert_eq!(fixture.read(&[2_049, 2_050]).len(), 1);
    fs::remove_dir_all(fixture.home()).unwrap();
    fixture.restart();
    fixture.settle();
    is_complete(&fixture);
}

#[test]
fn the_search_index_reindexes_records_that_it_dropped_before_saving_them_to_disk() {
    let mut fixture = Fixture::new();
    fixture.push_many(2_200);
    fixture.settle();
    fixture.index.drop_in_memory();
    assert_eq!(fixture.count(Query::All), 2_000);
    fixture.settle();
    is_complete(&fixture);
}

#[test]
fn a_deleted_subdirectory_of_the_search_index_is_rebuilt_after_a_restart() {
    let mut fixture = Fixture::new();
    // A short first batch, so that the index splits start inside batches.
    fixture.push_many(7);
    fixture.push_many(6_100);
    fixture.settle();
    let splits = on_disk(&fixture);
    fs::remove_dir_all(&splits[0]).unwrap();
    fixture.restart();
    let mut turn = fixture.index.blocking_lock();
    fixture.index.prepare(&mut turn, fixture.below());
    assert_eq!(fixture.index.first_unindexed_offset(fixture.below()), 0);
    assert_eq!(fixture.count(Query::All), 4_000);
    drop(turn);
    fixture.settle();
    is_complete(&fixture);
}
