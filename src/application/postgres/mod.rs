//! Reads the tables that rules name. It connects to PostgreSQL directly, and never writes.

mod tls;

use std::error::Error;
use std::fmt;
use std::time::Duration;

use chronik_model::rule::Column;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Config, SimpleQueryMessage};

const QUERY_TIMEOUT: Duration = Duration::from_mins(1);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The parameters of a URL that say where and how to connect. Frameworks add others for their pools.
const CONNECTION_PARAMETERS: [&str; 7] = [
    "host", "port", "dbname", "user", "password", "options", "sslmode",
];
/// The values of `sslmode` that our driver lacks, each with the nearest one that it has.
const TLS_MODES: [(&str, &str); 4] = [
    ("allow", "prefer"),
    ("no-verify", "require"),
    ("verify-ca", "require"),
    ("verify-full", "require"),
];
/// How JDBC, Prisma and pgx name the schema.
const SCHEMA_PARAMETERS: [&str; 3] = ["currentSchema", "schema", "search_path"];
/// The user's tables on the search path that we may read.
const TABLES: &str = "
    select oid::regclass from pg_class
    where relkind in ('r', 'p') and not relispartition
      and relnamespace::regnamespace::text not in ('pg_catalog', 'information_schema')
      and pg_table_is_visible(oid) and has_table_privilege(oid, 'select')";
/// The types of the columns that can hold an id.
const ID_TYPES: &str = "'{int4, int8, numeric, text, varchar, bpchar, uuid}'::regtype[]";
/// For each table. A short id can be part of a time or a number in millions of rows.
const MAX_FOUND_ROWS: u32 = 10_000;

pub(crate) struct TableRow {
    pub table: String,
    /// Whether any row of the table has ever been updated.
    pub has_updates: bool,
    /// By the name of the column.
    pub values: serde_json::Map<String, serde_json::Value>,
}

/// Where the tables of rules are, and what completes a URL that lacks a part.
#[derive(Clone, Default)]
pub struct PostgresSettings {
    /// For the rules that have no URL of their own.
    pub url: Option<String>,
    pub user: Option<String>,
    pub password: Option<String>,
    /// As in `PGOPTIONS`.
    pub options: Option<String>,
}

#[derive(Debug, thiserror::Error)]
pub enum PostgresError {
    #[error("no URL of PostgreSQL is known")]
    NoUrl,
    #[error("{}", describe(.0))]
    Driver(#[from] tokio_postgres::Error),
    #[error("the query did not end within a minute")]
    Timeout,
}

/// It hides the values, because they may contain a password.
impl fmt::Debug for PostgresSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PostgresSettings").finish_non_exhaustive()
    }
}

impl PostgresError {
    pub(crate) fn is_missing_table(&self) -> bool {
        matches!(self, Self::Driver(error) if error.code() == Some(&SqlState::UNDEFINED_TABLE))
    }
}

fn describe(error: &tokio_postgres::Error) -> String {
    match (error.as_db_error(), error.source()) {
        (Some(refusal), _) => refusal.message().to_owned(),
        (None, Some(cause)) => format!("{error}: {cause}"),
        (None, None) => error.to_string(),
    }
}

impl PostgresSettings {
    pub const USUAL_PORT: u16 = 5432;

    /// Whether a text is a URL of PostgreSQL, also for JDBC or SQLAlchemy, or a list of libpq's keywords.
    pub fn is_url(text: &str) -> bool {
        text.trim_start_matches("jdbc:").starts_with("postgres") || text.contains("dbname=")
    }

    /// Returns each value of a column as text, except nulls. Cancel safe.
    pub(crate) async fn read(&self, column: &Column) -> Result<Vec<String>, PostgresError> {
        let table: Vec<_> = column.table.split('.').map(quoted).collect();
        let query = format!("select {} from {}", as_text(&column.name), table.join("."));
        Ok(self.query(column.url.as_deref(), &query).await?.concat())
    }

    /// Returns the columns that hold any of `ids`, each with those ids. Looks only into tables on the search path.
    pub(crate) async fn find(
        &self,
        ids: &[String],
    ) -> Result<Vec<(Column, Vec<String>)>, PostgresError> {
        let literals: Vec<_> = ids.iter().map(|id| literal(id)).collect();
        let literals = literals.join(",");
        let id_columns = format!(
            "select attrelid::regclass::text, attname from pg_attribute
            where attrelid in ({TABLES}) and attnum > 0 and atttypid = any({ID_TYPES})
            order by 1, attnum"
        );
        let columns = self.query(None, &id_columns).await?;
        let searches: Vec<_> = (0..)
            .zip(&columns)
            .map(|(index, row)| {
                let value = as_text(&row[1]);
                format!(
                    "select {index}, {value} from {} where {value} in ({literals})",
                    row[0]
                )
            })
            .collect();
        let hits = self.query(None, &searches.join(" union ")).await?;
        let with_hits = |(index, row): (usize, &Vec<String>)| {
            let column = Column {
                url: None,
                table: row[0].replace('"', ""),
                name: row[1].clone(),
            };
            let own = hits.iter().filter(|hit| hit[0] == index.to_string());
            (column, own.map(|hit| hit[1].clone()).collect::<Vec<_>>())
        };
        Ok(columns
            .iter()
            .enumerate()
            .map(with_hits)
            .filter(|(_, ids)| !ids.is_empty())
            .collect())
    }

    /// Returns the rows of the tables on the search path that have `text` anywhere, such as in a JSON document or in bytes.
    pub(crate) async fn rows_with(&self, text: &str) -> Result<Vec<TableRow>, PostgresError> {
        let text = literal(text);
        let as_bytes = format!("encode(convert_to({text}, 'UTF8'), 'hex')");
        let search = |table: &String| {
            let name = literal(table);
            format!(
                "(select {name}, to_json(whole_row)::text, pg_stat_get_tuples_updated({name}::regclass) > 0
                from {table} as whole_row
                where strpos(whole_row::text, {text}) > 0 or strpos(whole_row::text, {as_bytes}) > 0
                limit {MAX_FOUND_ROWS})"
            )
        };
        let tables = self.query(None, TABLES).await?.concat();
        let searches: Vec<_> = tables.iter().map(search).collect();
        let rows = self.query(None, &searches.join(" union ")).await?;
        let parse = |row: &Vec<String>| TableRow {
            table: row[0].clone(),
            has_updates: row[2] == "t",
            values: serde_json::from_str(&row[1]).unwrap_or_default(),
        };
        Ok(rows.iter().map(parse).collect())
    }

    /// Returns the values of each row, except nulls. Each query has its own connection, so dropping it leaves nothing open.
    async fn query(
        &self,
        own_url: Option<&str>,
        query: &str,
    ) -> Result<Vec<Vec<String>>, PostgresError> {
        let config = self.config(own_url)?;
        // A view may call a function that writes.
        let query = format!("begin read only; {query}");
        let exchange = async {
            let (client, connection) = config.connect(tls::unverified()).await?;
            // The connection ends when the client is dropped.
            let answered = async move { client.simple_query(&query).await };
            tokio::join!(answered, connection).0
        };
        let messages = tokio::time::timeout(QUERY_TIMEOUT, exchange)
            .await
            .map_err(|_| PostgresError::Timeout)??;
        let values = |message| match message {
            SimpleQueryMessage::Row(row) => Some(
                (0..row.len())
                    .filter_map(|index| row.get(index))
                    .map(str::to_owned)
                    .collect(),
            ),
            _ => None,
        };
        Ok(messages.into_iter().filter_map(values).collect())
    }

    fn config(&self, own_url: Option<&str>) -> Result<Config, PostgresError> {
        let url = own_url.or(self.url.as_deref());
        let url = for_driver(url.ok_or(PostgresError::NoUrl)?);
        let known_modes = TLS_MODES.iter().fold(url, |url, (mode, known)| {
            url.replace(&format!("sslmode={mode}"), &format!("sslmode={known}"))
        });
        let mut config: Config = known_modes.parse()?;
        if let (None, Some(user)) = (config.get_user(), &self.user) {
            config.user(user);
        }
        if let (None, Some(password)) = (config.get_password(), &self.password) {
            config.password(password);
        }
        if let (None, Some(options)) = (config.get_options(), &self.options) {
            config.options(options);
        }
        config
            .application_name("chronik-dev")
            .connect_timeout(CONNECT_TIMEOUT);
        Ok(config)
    }
}

/// Removes what a framework has added to a URL.
fn for_driver(url: &str) -> String {
    let Some((_scheme, rest)) = url.split_once("://") else {
        return url.to_owned();
    };
    let (address, query) = rest.split_once('?').unwrap_or((rest, ""));
    let parameters: Vec<_> = query
        .split('&')
        .filter_map(|parameter| match parameter.split_once('=')? {
            (name, schema) if SCHEMA_PARAMETERS.contains(&name) => {
                Some(format!("options=-csearch_path%3D{schema}"))
            }
            (name, _) => CONNECTION_PARAMETERS
                .contains(&name)
                .then(|| parameter.to_owned()),
        })
        .collect();
    let separator = if parameters.is_empty() { "" } else { "?" };
    format!("postgresql://{address}{separator}{}", parameters.join("&"))
}

/// A name counts exactly as it is written, so that `Order.orderId` finds the table of an ORM.
fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// An expression for the value of a column, without the spaces or the zeros with which its type pads an id.
fn as_text(column: &str) -> String {
    let name = quoted(column);
    format!(
        "case when pg_typeof({name}) = 'numeric'::regtype then regexp_replace({name}::text, '[.]0+$', '') else {name}::text end"
    )
}

fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_urls_of_frameworks_name_the_same_database() {
        let settings = PostgresSettings {
            user: Some("app".into()),
            ..PostgresSettings::default()
        };
        for url in [
            "postgres://app@db:5433/shop?sslmode=verify-full",
            "postgresql+psycopg://app@db:5433/shop",
            "jdbc:postgresql://db:5433/shop?user=app&reWriteBatchedInserts=true",
            "postgresql://db:5433/shop?schema=public&connection_limit=5",
            "host=db port=5433 dbname=shop",
        ] {
            assert!(PostgresSettings::is_url(url), "{url}");
            let config = settings.config(Some(url)).unwrap();
            let found = (config.get_user(), config.get_ports(), config.get_dbname());
            assert_eq!(found, (Some("app"), &[5433][..], Some("shop")), "{url}");
        }
        assert!(matches!(settings.config(None), Err(PostgresError::NoUrl)));
    }
}
