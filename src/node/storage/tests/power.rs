//! Simulates power losses at random disk operations. All acknowledged entries must survive. If a
//! sync is skipped, these tests must notice it.

use std::fs;

use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::damage::{flip, position_of};
use super::model::{Pair, Step, steps};
use super::*;
use crate::storage::disk::{DiskOperation, FaultPlan, SyncKind, simulate_power_loss};

/// Number of runs per storage. Each ends with a power loss.
const LIVES: u64 = 3;

fn runner(seed: u64) -> TestRunner {
    let mut bytes = [0; 32];
    bytes[..8].copy_from_slice(&seed.to_le_bytes());
    let rng = TestRng::from_seed(RngAlgorithm::ChaCha, &bytes);
    TestRunner::new_with_rng(Config::default(), rng)
}

/// Repeats runs until one finds lost data. Returns what was wrong.
fn lose_power_again_and_again(seed: u64, forget: Option<SyncKind>) -> Result<(), String> {
    let dir = ram_dir();
    fs::write(dir.path().join("ledger"), b"").unwrap();
    let mut rng = StdRng::seed_from_u64(seed);
    let mut runner = runner(seed);
    let mut pairs: Vec<Pair> = (0..3).map(Pair::new).collect();
    for life in 0..=LIVES {
        let plan = FaultPlan {
            forget,
            die_at: (life < LIVES).then(|| rng.random_range(1..400)),
            ..FaultPlan::default()
        };
        let opened = Storage::open_with(dir.path(), OPTIONS, Faults::from_plan(plan));
        if let Ok((storage, damage)) = opened {
            if !damage.is_empty() {
                return Err(format!("life {life}: {damage:?}"));
            }
            live(&storage, &mut pairs, (&mut runner, &mut rng))
                .map_err(|what| format!("life {life}: {what}"))?;
        } else if life == LIVES {
            return Err(format!("life {life}: it does not open"));
        }
        simulate_power_loss(dir.path(), rng.random()).unwrap();
    }
    Ok(())
}

/// One run: checks the logs, then writes until the disk fails or all steps are done.
fn live(
    storage: &Storage,
    pairs: &mut [Pair],
    (runner, rng): (&mut TestRunner, &mut StdRng),
) -> Result<(), String> {
    for pair in &mut *pairs {
        pair.reopen(storage)?;
    }
    if pairs.iter().all(|pair| pair.log.is_some()) {
        write_until_failure(storage, pairs, (runner, rng));
    }
    for pair in pairs {
        pair.log = None;
    }
    Ok(())
}

fn write_until_failure(
    storage: &Storage,
    pairs: &mut [Pair],
    (runner, rng): (&mut TestRunner, &mut StdRng),
) {
    for _ in 0..120 {
        let n = rng.random_range(0..pairs.len());
        let step = steps().new_tree(runner).unwrap().current();
        if matches!(step, Step::Close) && n == 0 {
            drop(storage.close());
            break;
        }
        if pairs[n].step(&step).is_err() {
            break;
        }
        if n == 1 {
            // Waiting for some acknowledgements makes sure that there are many batches.
            let (done, result) = done();
            let log = pairs[n].log.clone().unwrap();
            if log.append(Vec::new(), done).is_err() || !matches!(result.recv(), Ok(Ok(()))) {
                break;
            }
        }
    }
}

#[test]
fn acknowledged_writes_survive_a_hundred_power_losses() {
    for seed in 0..100 {
        let result = lose_power_again_and_again(seed, None);
        assert_eq!(result, Ok(()), "seed {seed}");
    }
}

/// Checks that the power loss test can fail.
#[test]
fn the_power_loss_simulation_detects_each_kind_of_skipped_fsync() {
    use SyncKind::{Directories, Segments, States, Wal};
    for forgotten in [Wal, Segments, States, Directories] {
        let noticed =
            (0..60).find(|seed| lose_power_again_and_again(1000 + seed, Some(forgotten)).is_err());
        assert!(
            noticed.is_some(),
            "no run noticed the skipped sync: {forgotten:?}"
        );
    }
}

#[test]
fn opening_the_storage_simulates_a_power_loss_once_if_a_power_cut_file_exists() {
    let dir = ram_dir();
    let request = dir.path().join("power-cut");
    fs::write(&request, "17\n").unwrap();
    let refused = Storage::open(dir.path(), OPTIONS).err().unwrap();
    assert!(refused.to_string().contains("no ledger"), "{refused}");
    fs::write(dir.path().join("ledger"), b"").unwrap();
    append(&records(&open(dir.path()), 0), vec![data(1, 0, 5)]);
    assert!(!request.exists());
    fs::write(&request, "seventeen").unwrap();
    let refused = Storage::open(dir.path(), OPTIONS).err().unwrap();
    assert!(refused.to_string().contains("no decimal seed"), "{refused}");
    fs::write(&request, "18").unwrap();
    assert_eq!(all(&records(&open(dir.path()), 0)).len(), 1);
}

/// After a lost vote, a node could vote for another candidate in the same term.
#[test]
fn a_vote_survives_a_power_loss_even_if_appends_are_not_synced() {
    let options = StorageOptions {
        sync: SyncMode::Os,
        ..OPTIONS
    };
    for seed in 0..20 {
        let dir = ram_dir();
        fs::write(dir.path().join("ledger"), b"").unwrap();
        let (storage, _) = Storage::open(dir.path(), options).unwrap();
        let log = records(&storage, 0);
        // Fills more than one file of the write-ahead log.
        (0..seed * 40).for_each(|index| append(&log, vec![data(1, index, 5)]));
        let vote = SavedVote {
            term: 2,
            voted_for: 3,
            committed: false,
        };
        let (done, saved) = done();
        log.save_vote(vote, done).unwrap();
        saved.recv().unwrap().unwrap();
        drop((log, storage));
        simulate_power_loss(dir.path(), seed).unwrap();
        let (storage, damage) = Storage::open(dir.path(), options).unwrap();
        assert_eq!(damage, [], "seed {seed}");
        assert_eq!(records(&storage, 0).state().vote, Some(vote), "seed {seed}");
    }
}

/// Without syncs, acknowledged entries can be lost. The remaining log must be one that existed
/// earlier.
#[test]
fn storage_without_fsync_reopens_undamaged_after_a_power_loss() {
    for seed in 0..30 {
        let dir = ram_dir();
        fs::write(dir.path().join("ledger"), b"").unwrap();
        let mut random = (runner(seed), StdRng::seed_from_u64(seed));
        let mut pairs: Vec<Pair> = (0..3).map(Pair::new).collect();
        for life in 0..3 {
            let options = StorageOptions {
                sync: SyncMode::Os,
                ..OPTIONS
            };
            let (storage, damage) = Storage::open(dir.path(), options).unwrap();
            assert_eq!(damage, [], "seed {seed}, life {life}");
            for pair in &mut pairs {
                pair.acknowledged = std::sync::Arc::default();
            }
            let lived = live(&storage, &mut pairs, (&mut random.0, &mut random.1));
            assert_eq!(lived, Ok(()), "seed {seed}, life {life}");
            drop(storage);
            simulate_power_loss(dir.path(), seed).unwrap();
        }
    }
}

#[test]
fn a_checkpoint_syncs_many_logs_together() {
    const LOGS: u32 = 200;
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("ledger"), b"").unwrap();
    let plan = FaultPlan {
        // Each append takes one sync.
        fail: Some((DiskOperation::Sync, 2 * u64::from(LOGS), nix::libc::EIO)),
        ..FaultPlan::default()
    };
    let storage = open_faulty(dir.path(), Faults::from_plan(plan)).unwrap();
    for number in 0..LOGS {
        append(&records(&storage, number), vec![data(1, 0, 5)]);
    }
    storage.close().unwrap();
    assert!(!storage.shared().disk.faults.has_failed());
    drop(storage);
    simulate_power_loss(dir.path(), 1).unwrap();
    let storage = open(dir.path());
    for number in 0..LOGS {
        assert_eq!(all(&records(&storage, number)).len(), 1, "log {number}");
    }
}

#[test]
fn the_valid_part_of_a_damaged_log_survives_a_power_loss_after_recovery() {
    for seed in 0..10 {
        let dir = ram_dir();
        fs::write(dir.path().join("ledger"), b"").unwrap();
        let storage = open(dir.path());
        let log = records(&storage, 0);
        (0..5).for_each(|index| append(&log, vec![data(1, index, 5)]));
        let entries = all(&log);
        drop((log, storage));
        let Payload::Data(payload) = &entries[3].payload else {
            panic!("an entry of data");
        };
        let wal = dir.path().join(wal::path(1));
        flip(&wal, position_of(&wal, payload));
        assert_eq!(Storage::open(dir.path(), OPTIONS).unwrap().1.len(), 1);
        simulate_power_loss(dir.path(), seed).unwrap();
        let kept = all(&records(&open(dir.path()), 0));
        assert_eq!(kept, entries[..3], "seed {seed}");
    }
}
