//! Suggestions for misspelled names.

/// Suggests a correction for the misspelled `name`: the entry of `names` with the smallest edit distance. As in clap,
/// only entries with a Jaro similarity above 0.7 qualify. `None` if none does.
pub fn similar<'a>(name: &str, names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    names
        .filter(|other| strsim::jaro(name, other) > 0.7)
        .min_by_key(|other| strsim::damerau_levenshtein(name, other))
}
