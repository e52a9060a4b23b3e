//! Names a request for a report. The name has no value, query or header, because those may be secret.

use std::sync::LazyLock;

use regex::Regex;

const MAX_PATH_CHARS: usize = 60;
/// A longer segment of a path may be a token, as in the address of a webhook.
const MAX_SEGMENT_BYTES: usize = 20;

/// A comment or a string. If a string has a backslash or begins with a dollar sign, its end is uncertain, so the rest goes too.
static NOT_CODE: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"(?s)/\*.*?\*/|--[^\n]*|'[^'\\]*'|'.*|\$(?:[a-zA-Z_]\w*)?\$.*")
        .expect("the pattern is valid")
});
/// The keywords that begin a statement, and the table of a write.
static STATEMENT_KIND: LazyLock<Regex> = LazyLock::new(|| {
    let write = r#"(?<write>insert\s+into|update|delete\s+from|merge\s+into|copy)\s+(?<table>[\w."]{1,64})"#;
    let other = r"(?<other>select|with|call|do|begin|start\s+transaction|commit|rollback|savepoint|release|lock|truncate|execute|create|alter|drop)\b";
    Regex::new(&format!(r"(?i)^\s*(?:{write}|{other})")).expect("the pattern is valid")
});

/// The kind of each statement in `sql`, such as `BEGIN` and `INSERT INTO invoices`. Leaves out those of other kinds.
pub(super) fn statement_kinds(sql: &str) -> Vec<String> {
    let keywords = |text: &str| {
        Vec::from_iter(text.split_whitespace())
            .join(" ")
            .to_uppercase()
    };
    NOT_CODE
        .replace_all(sql, " ")
        .split(';')
        .filter_map(|statement| STATEMENT_KIND.captures(statement))
        .map(|kind| match kind.name("table") {
            Some(table) => format!(
                "{} {}",
                keywords(&kind["write"]),
                table.as_str().replace('"', "")
            ),
            None => keywords(&kind["other"]),
        })
        .collect()
}

/// Reduces the target of an HTTP request to its path. A request to a proxy also has a host, and may have a password.
pub(super) fn path_of(target: &str) -> String {
    let before_query = target.split(['?', '#']).next().unwrap_or_default();
    let path = match before_query.split_once("://") {
        Some((_, address)) => address.find('/').map_or("/", |start| &address[start..]),
        None if before_query.starts_with('/') => before_query,
        None => "",
    };
    let without_parameters = path.split(';').next().unwrap_or_default();
    let segments: Vec<_> = without_parameters
        .split('/')
        .map(|segment| {
            if segment.len() > MAX_SEGMENT_BYTES {
                "***"
            } else {
                segment
            }
        })
        .collect();
    segments.join("/").chars().take(MAX_PATH_CHARS).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_statement_has_none_of_its_values() {
        for (sql, expected) in [
            (
                r#"insert into "billing"."invoices" values ('secret')"#,
                "INSERT INTO billing.invoices",
            ),
            (
                "BEGIN; /* a */ update\n totals set a = 'x; update secret'; COMMIT",
                "BEGIN, UPDATE totals, COMMIT",
            ),
            (r"select E'\'; delete from secret'", "SELECT"),
            ("alter user app password 'secret'", "ALTER"),
            ("do $body$ begin; update secret set a = 1; end $body$", "DO"),
            (
                "insert into t values ($1, $2); commit",
                "INSERT INTO t, COMMIT",
            ),
            (r"select 'C:\', 'x; update secret'", "SELECT"),
            ("secret", ""),
        ] {
            assert_eq!(statement_kinds(sql).join(", "), expected, "{sql}");
        }
    }

    #[test]
    fn the_path_of_a_request_has_no_query_and_no_password() {
        for (target, expected) in [
            ("/charges?token=secret", "/charges"),
            ("/charges;jsessionid=secret", "/charges"),
            ("http://app:secret@pay.test/charges#secret", "/charges"),
            ("/hooks/secretsecretsecretsecret", "/hooks/***"),
            ("http://app:secret@pay.test", "/"),
            ("app:secret@pay.test:443", ""),
        ] {
            assert_eq!(path_of(target), expected);
        }
    }
}
