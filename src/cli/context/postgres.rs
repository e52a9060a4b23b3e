//! Finds the PostgreSQL database of the rules in the environment.

use chronik_application::PostgresSettings;

/// The settings for the first of these variables that has a URL of PostgreSQL. As with `psql`, `PGUSER`, `PGPASSWORD` and
/// `PGOPTIONS` complete a URL. `variable` returns the value for a name.
pub(crate) fn postgres_settings<'a>(
    names: impl IntoIterator<Item = &'a str>,
    variable: impl Fn(&str) -> Option<String>,
) -> PostgresSettings {
    let (name, url) = names
        .into_iter()
        .find_map(|name| {
            Some((
                name,
                variable(name).filter(|url| PostgresSettings::is_url(url))?,
            ))
        })
        .unzip();
    // Spring Boot has `SPRING_DATASOURCE_USERNAME` beside `SPRING_DATASOURCE_URL`.
    let beside_url = |ending: &str| variable(&format!("{}{ending}", name?.strip_suffix("URL")?));
    PostgresSettings {
        url,
        user: beside_url("USERNAME")
            .or_else(|| beside_url("USER"))
            .or_else(|| variable("PGUSER")),
        password: beside_url("PASSWORD").or_else(|| variable("PGPASSWORD")),
        options: variable("PGOPTIONS"),
    }
}
