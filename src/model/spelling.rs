//! Suggestions for misspelled names.

/// Suggests a correction for the misspelled `name`: the entry of `candidates` with the smallest edit distance. As in
/// clap, only entries with a Jaro similarity above 0.7 qualify. `None` if none does.
pub fn closest_match<'a>(name: &str, candidates: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    candidates
        .filter(|other| strsim::jaro(name, other) > 0.7)
        .min_by_key(|other| strsim::damerau_levenshtein(name, other))
}
