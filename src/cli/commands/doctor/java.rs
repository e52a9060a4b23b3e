//! Checks the Java that `--engine kafka` would start.

use chronik_supervisor::installation::program_version;

use super::checks::{Finding, Severity};
use crate::cli::context::engine::{self, EnginePaths};

/// The brokers of Apache Kafka 4.0 need it (KIP-1013).
const MIN_MAJOR_VERSION: u32 = 17;
const FIX: &str = "for --engine kafka, install Java 17 or later, and set JAVA_HOME";

pub(super) fn check() -> Finding {
    let lookup = engine::read("kafka")
        .ok()
        .and_then(|kafka| kafka.file.bin)
        .expect("the built-in engine file has [bin]");
    match EnginePaths::default().program("kafka", &lookup) {
        Ok(java) => describe(
            &java.display().to_string(),
            program_version(&java, &lookup).as_deref(),
        ),
        Err(_missing) => Finding::good(
            "java",
            "Java is not installed; only --engine kafka needs it",
        ),
    }
}

fn describe(java: &str, version: Option<&str>) -> Finding {
    let Some(version) = version else {
        return Finding::good("java", format!("{java} does not print its version"))
            .with_problem(Severity::Poor, FIX);
    };
    let major = version
        .split(['.', '-'])
        .next()
        .and_then(|major| major.parse().ok());
    if major >= Some(MIN_MAJOR_VERSION) {
        return Finding::good(
            "java",
            format!("--engine kafka uses {java}, version {version}"),
        );
    }
    Finding::good(
        "java",
        format!("{java} has version {version}, which is too old for Apache Kafka 4"),
    )
    .with_problem(Severity::Poor, FIX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn java_before_version_17_is_a_problem() {
        let versions = [
            None,
            Some("1.8.0_392"),
            Some("11.0.2"),
            Some("17.0.9"),
            Some("25-ea"),
        ];
        let has_problem = versions.map(|version| describe("java", version).problem.is_some());
        assert_eq!(has_problem, [true, true, true, false, false]);
    }
}
