//! A connection to one of the supported databases.

use super::database_url::{Dialect, DriverUrl};
use super::placeholders;
use crate::store::Entry;
use rgroups_core::stack::provider::ProviderError;
use sqlx::{AssertSqlSafe, ConnectOptions, Connection as _, Row as _};

/// The first four columns of a row: UUID, name, address and coordinator flag.
pub(super) type Row = (String, Option<String>, Option<String>, Option<bool>);

/// sqlx's `Any` driver cannot decode the booleans of MySQL and SQLite, so each has a variant.
#[derive(Debug)]
pub(super) enum Connection {
    #[cfg(feature = "postgres")]
    Postgres(sqlx::PgConnection),
    #[cfg(feature = "mysql")]
    MySql(sqlx::MySqlConnection),
    #[cfg(feature = "sqlite")]
    Sqlite(sqlx::SqliteConnection),
}

/// Evaluates `$body` with the driver's connection in `$connection`, and in `$statement` a function
/// that converts a JDBC statement to the driver's syntax.
macro_rules! with_driver {
    ($self:ident, |$connection:ident, $statement:pat_param| $body:expr) => {
        match $self {
            #[cfg(feature = "postgres")]
            Self::Postgres($connection) => {
                let $statement = |sql| statement(Dialect::Postgres, sql);
                $body
            }
            #[cfg(feature = "mysql")]
            Self::MySql($connection) => {
                let $statement = |sql| statement(Dialect::MySql, sql);
                $body
            }
            #[cfg(feature = "sqlite")]
            Self::Sqlite($connection) => {
                let $statement = |sql| statement(Dialect::Sqlite, sql);
                $body
            }
        }
    };
}

/// Statements come from the configuration, and all values from the network are bound parameters.
fn statement(dialect: Dialect, sql: &str) -> AssertSqlSafe<String> {
    AssertSqlSafe(match dialect {
        Dialect::Postgres => placeholders::numbered(sql).0,
        Dialect::MySql | Dialect::Sqlite => sql.to_owned(),
    })
}

impl Connection {
    /// Connects. A missing SQLite file is created only if `create` is set.
    #[cfg_attr(not(feature = "sqlite"), allow(unused_variables, reason = "only for SQLite"))]
    pub(super) async fn open(driver: &DriverUrl, create: bool) -> Result<Self, ProviderError> {
        #[cfg(any(feature = "postgres", feature = "mysql"))]
        macro_rules! options {
            ($options:ty) => {{
                let mut options =
                    driver.url.reveal().parse::<$options>()?.disable_statement_logging();
                if let Some(user) = &driver.user {
                    options = options.username(user);
                }
                if let Some(password) = &driver.password {
                    options = options.password(password.reveal());
                }
                options
            }};
        }
        match driver.dialect {
            #[cfg(feature = "postgres")]
            Dialect::Postgres => {
                let options = options!(sqlx::postgres::PgConnectOptions);
                Ok(Self::Postgres(super::postgres::connect(options, &driver.tls).await?))
            }
            #[cfg(feature = "mysql")]
            Dialect::MySql => {
                let options = options!(sqlx::mysql::MySqlConnectOptions);
                let mut connection = Self::MySql(options.connect().await?);
                // At the default level, deleting a missing row locks a gap, and members that start
                // together deadlock.
                connection.run("SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED").await?;
                Ok(connection)
            }
            #[cfg(feature = "sqlite")]
            Dialect::Sqlite => {
                let options = driver.url.reveal().parse::<sqlx::sqlite::SqliteConnectOptions>()?;
                let options = options.create_if_missing(create).disable_statement_logging();
                Ok(Self::Sqlite(options.connect().await?))
            }
            #[allow(unreachable_patterns, reason = "depends on the features")]
            other => Err(format!("this build has no driver for {other:?}").into()),
        }
    }

    /// Runs a statement without parameters.
    pub(super) async fn run(&mut self, sql: &str) -> sqlx::Result<()> {
        let sql = AssertSqlSafe(sql.to_owned());
        with_driver!(self, |connection, _| sqlx::raw_sql(sql).execute(connection).await.map(drop))
    }

    pub(super) async fn select(&mut self, sql: &str, cluster: &str) -> sqlx::Result<Vec<Row>> {
        with_driver!(self, |connection, statement| {
            let rows = sqlx::query(statement(sql)).bind(cluster).fetch_all(connection).await?;
            rows.iter()
                .map(|row| Ok((row.try_get(0)?, row.try_get(1)?, row.try_get(2)?, row.try_get(3)?)))
                .collect()
        })
    }

    pub(super) async fn delete(&mut self, sql: &str, key: &str) -> sqlx::Result<()> {
        with_driver!(self, |connection, statement| {
            sqlx::query(statement(sql)).bind(key).execute(connection).await.map(drop)
        })
    }

    /// Runs `delete`, if given, and `insert` in one transaction.
    pub(super) async fn replace(
        &mut self,
        delete: Option<&str>,
        insert: &str,
        cluster: &str,
        key: &str,
        entry: &Entry,
    ) -> sqlx::Result<()> {
        with_driver!(self, |connection, statement| {
            let mut transaction = connection.begin().await?;
            if let Some(delete) = delete {
                sqlx::query(statement(delete)).bind(key).execute(&mut *transaction).await?;
            }
            sqlx::query(statement(insert))
                .bind(key)
                // PostgreSQL rejects NUL in text.
                .bind(entry.name.replace('\0', "_"))
                .bind(cluster)
                .bind(entry.address_text())
                .bind(entry.coordinator)
                .execute(&mut *transaction)
                .await?;
            transaction.commit().await
        })
    }
}
