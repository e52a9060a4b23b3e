//! Keeps the passwords in a user's commands and logs out of reports.

use std::sync::LazyLock;

use regex::Regex;

/// What precedes a password in a command, or in a line of a log.
const KEYS: &str = r#"(?i:pass|passwd|password|pwd|_auth|token|secret|api_?key)=|(?i:password|api[-_]?key|cookie)['"]?: ?|(?i:authorization)['"]?: ?['"]?Basic |--pass(?:word)? |Bearer |(?:mongosh|sqlcmd)(?: .*?)? -[pP] |mysql(?: .*?)? -p|redis-cli(?: .*?)? -a |curl(?: .*?)? (?:-u|--user) [^\s:]*:"#;

/// Each has the text before and after the password as its two groups. A reference to a variable is no password.
static FORMS: LazyLock<[Regex; 5]> = LazyLock::new(|| {
    [
        r"(://[^\s:/@]*:)[^\s/$][^\s/]*(@)",
        r"(\w:)[^\s/$]\S*(@tcp\()",
        &format!("((?:{KEYS})')[^']*(')"),
        &format!(r#"((?:{KEYS})")[^$"][^"]*(")"#),
        &format!(r#"({KEYS})[^\s$'"][^\s&;'"]*()"#),
    ]
    .map(|form| Regex::new(form).expect("the pattern is valid"))
});

/// The name of a secret as a key, a header, an XML element or the first part of a pair.
static NAME_OF_SECRET: LazyLock<Regex> = LazyLock::new(|| {
    let names = r#"passw(?:or)?d|secret|[\w'"][-_]?token|(?:api|access|account|private|secret|subscription)[-_]?key|user\.info|cookie|authorization"#;
    Regex::new(&format!(r#"(?i)(?:{names})s?(?:\\*['"][:,]| ?[:=]|>) ?"#))
        .expect("the pattern is valid")
});

/// In the logs of Kafka clients, an API key is the type of a request, such as `apiKey=PRODUCE` or `"apiKey":0`.
static REQUEST_TYPE: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r#"^(?i:api_?key)"?[:=] ?(?:\d{1,2}|[A-Z_]+)(?:[ ,)}]|$)"#)
        .expect("the pattern is valid")
});

/// Replaces each password of a usual form by `***`.
pub fn without_passwords(text: &str) -> String {
    FORMS.iter().fold(text.to_owned(), |text, form| {
        form.replace_all(&text, "${1}***${2}").into_owned()
    })
}

/// Like [`without_passwords`], but also replaces everything after the name of a secret. Logs print values in too many formats
/// to tell where one ends.
pub fn log_line_without_secrets(line: &str) -> String {
    let mut names = NAME_OF_SECRET.find_iter(line);
    match names.find(|name| !REQUEST_TYPE.is_match(&line[name.start()..])) {
        Some(name) => format!("{}***", without_passwords(&line[..name.end()])),
        None => without_passwords(line),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_hidden_and_variables_stay() {
        for command in [
            "psql postgres://app:SECRET@localhost:5432/shop",
            "redis-cli -u redis://:SECRET@localhost",
            "redis-cli -p 6379 -a SECRET keys x",
            "PGPASSWORD='SECRET' psql -p5432",
            "jdbc:postgresql://localhost/shop?password=SECRET&ssl=true",
            "DB_PASS=SECRET mongosh -u app -p SECRET",
            "mysql -pSECRET shop",
            "http://pay.test/charges?api_key=SECRET",
            "service app:SECRET@tcp(db:3306)/shop",
            "curl -u app:SECRET -H 'Authorization: Bearer SECRET'",
            "headers={'X-Api-Key': 'SECRET', 'Cookie': 'SECRET', 'Authorization': 'Basic SECRET'}",
            r#"{"user":"app","password":"SECRET"} Authorization: Basic SECRET"#,
            "mysql -u app -pSECRET shop",
            "PGPASSWORD=$PASSWORD psql postgres://app:$PASSWORD@localhost",
        ] {
            assert_eq!(without_passwords(command), command.replace("SECRET", "***"));
        }
        assert_eq!(without_passwords("Pwd='a&b c' x"), "Pwd='***' x");
    }

    #[test]
    fn the_rest_of_a_log_line_is_hidden_after_the_name_of_a_secret() {
        for line in [
            "failed: Cookie: theme=dark; sid=SECRET",
            r#"failed: {"x-api-key":["SECRET"]}"#,
            r#"failed: {"token":"SECRET"}"#,
            "failed: basic.auth.user.info=key:SECRET",
            "failed: <password>SECRET</password>",
            "failed: map[Authorization:[Basic SECRET]]",
            r#"failed: {\"accessToken\":\"SECRET\"}"#,
            "failed: [(b'authorization', b'Token SECRET')]",
            "failed: {'cookies': {'sid': 'SECRET'}}",
            "failed: postgres://app:SECRET@localhost",
        ] {
            let shown = log_line_without_secrets(line);
            assert!(shown.starts_with("failed: "), "{shown}");
            assert!(!shown.contains("SECRET"), "{shown}");
        }
        for line in [
            "password authentication failed for user app",
            "TopicAuthorizationException: Not authorized",
            "SyntaxError: Unexpected token: x",
        ] {
            assert_eq!(log_line_without_secrets(line), line);
        }
        let request_error = log_line_without_secrets(r#"{"apiKey":0,"message":"Not leader"}"#);
        assert!(request_error.contains("Not leader"), "{request_error}");
    }
}
