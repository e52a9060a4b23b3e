//! Random damage to any file of the storage.

use super::*;

/// Damage to one file.
#[derive(Debug, Clone)]
enum Harm {
    Flip,
    Cut,
    Garbage,
    Zeros,
    Remove,
}

fn harm(path: &Path, harm: &Harm, place: f64) {
    let mut bytes = fs::read(path).unwrap();
    let at = (bytes.len() as f64 * place) as usize;
    let end = bytes.len().min(at + 512);
    match harm {
        Harm::Flip if at < end => bytes[at] ^= 0x04,
        Harm::Cut => bytes.truncate(at),
        Harm::Garbage => bytes[at..end]
            .iter_mut()
            .for_each(|byte| *byte = byte.wrapping_mul(31) ^ 0xa5),
        Harm::Zeros => bytes[at..end].fill(0),
        Harm::Flip => {}
        Harm::Remove => return fs::remove_file(path).unwrap(),
    }
    fs::write(path, bytes).unwrap();
}

fn every_file(root: &Path) -> Vec<PathBuf> {
    if !root.is_dir() {
        return vec![root.to_owned()];
    }
    let mut files: Vec<_> = fs::read_dir(root)
        .unwrap()
        .map(|file| file.unwrap().path())
        .flat_map(|path| every_file(&path))
        .collect();
    files.sort();
    files
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 60, ..ProptestConfig::default() })]

    /// Damages one file of each class at a random position. Each log must be unchanged or reported.
    #[test]
    fn damage_to_any_single_file_causes_no_silent_data_loss(
        file in any::<prop::sample::Index>(),
        place in 0.0..1.0_f64,
        kind in prop_oneof![
            4 => Just(Harm::Flip), 1 => Just(Harm::Cut), 2 => Just(Harm::Garbage),
            2 => Just(Harm::Zeros), 1 => Just(Harm::Remove),
        ],
        ended in prop_oneof![Just(Ended::Closed), Just(Ended::Killed)],
        entries in prop_oneof![Just(12_u64), Just(60), Just(250)],
    ) {
        let old = old(ended, entries);
        let files = every_file(old.dir.path());
        harm(&files[file.index(files.len())], &kind, place);
        old.judge();
        // Logs that were set aside stay so, and valid logs stay valid.
        let (storage, damage) = old.reopen();
        prop_assert_eq!(damage, []);
        for n in 0..GROUPS {
            let log = records(&storage, n);
            if log.state().lost.is_none() {
                prop_assert_eq!(&Model::of(&log), &old.models[n as usize]);
            }
        }
    }

    /// Fills several files with random bytes. Recovery must not panic, and no read may return an
    /// entry that was never written.
    #[test]
    fn raft_entries_recovered_from_damaged_files_match_the_entries_that_were_written(
        harms in proptest::collection::vec(
            (any::<prop::sample::Index>(), 0.0..1.0_f64, prop_oneof![
                Just(Harm::Flip), Just(Harm::Cut), Just(Harm::Garbage), Just(Harm::Zeros),
            ]),
            1..6,
        ),
        ended in prop_oneof![Just(Ended::Closed), Just(Ended::Killed)],
    ) {
        let old = old(ended, 60);
        let files = every_file(old.dir.path());
        for (file, place, kind) in &harms {
            harm(&files[file.index(files.len())], kind, *place);
        }
        let (storage, _) = old.reopen();
        for n in 0..GROUPS {
            let log = records(&storage, n);
            let known = &old.models[n as usize].entries;
            for entry in all(&log) {
                prop_assert_eq!(&entry, &known[entry.at.index as usize]);
            }
        }
    }
}
