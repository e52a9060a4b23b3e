//! Keeps the passwords in a user's commands out of reports.

use std::sync::LazyLock;

use regex::Regex;

/// The password of a URL, and the value of a key or an option such as `PGPASSWORD=`. A reference to a variable is none.
static PASSWORD: LazyLock<Regex> = LazyLock::new(|| {
    let in_url = r"(://[^\s:/@]*:)[^\s/$][^\s/]*(@)";
    let after_key = r#"((?:(?i:password|_pwd|_auth)=|--pass(?:word)? |mysql .*? -p|redis-cli(?: .*?)? -a )['"]?)[^\s$'"][^\s&;'"]*"#;
    Regex::new(&format!("{in_url}|{after_key}")).expect("the pattern is valid")
});

/// Replaces each password of a usual form by `***`.
pub fn without_passwords(text: &str) -> String {
    PASSWORD.replace_all(text, "${1}${3}***${2}").into_owned()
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
            "mysql -u app -pSECRET shop",
            "PGPASSWORD=$PASSWORD psql postgres://app:$PASSWORD@localhost",
        ] {
            assert_eq!(without_passwords(command), command.replace("SECRET", "***"));
        }
    }
}
