//! Suggestions for misspelled names.

/// The entry of `names` that is the fewest edits away from `name`. `None` if no Jaro similarity exceeds 0.7, clap's
/// threshold.
pub fn similar<'a>(name: &str, names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    names
        .filter(|other| strsim::jaro(name, other) > 0.7)
        .min_by_key(|other| strsim::damerau_levenshtein(name, other))
}
