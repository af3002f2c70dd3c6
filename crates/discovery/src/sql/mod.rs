//! JDBC_PING2: discovery through a table with one row per member.

#[cfg(any(feature = "postgres", feature = "mysql", feature = "sqlite"))]
mod connection;
mod database_url;
mod placeholders;
#[cfg(feature = "postgres")]
mod postgres;
#[cfg(any(feature = "postgres", feature = "mysql", feature = "sqlite"))]
mod table;

pub use database_url::DatabaseUrl;

use crate::settings::{join_timeout, missing_feature, non_blank, store_attributes};
use database_url::Dialect;
use rgroups_core::Protocol;
use rgroups_core::plan::{PlanProblem, ProtocolFactory, StackPlan};
use rgroups_core::types::secret::Secret;
use std::time::Duration;

store_attributes! {
    /// Discovery through a table in PostgreSQL, MySQL or SQLite (JGroups `JDBC_PING2`).
    pub struct JdbcPing2Config for "JDBC_PING2" as JDBC_PING2 {
        /// The database, such as `jdbc:postgresql://host/name` or `mysql://host/name`. Required.
        connection_url: DatabaseUrl = DatabaseUrl::default(),
        /// The user. Default: that in the URL.
        connection_username: Option<String> = None,
        /// The password. Default: that in the URL.
        connection_password: Option<Secret> = None,
        /// The statement that creates the table before the first write. Its errors are ignored. If
        /// empty, no table is created. Default: creates the table `jgroups`.
        initialize_sql: String = "CREATE TABLE IF NOT EXISTS jgroups (\
            address varchar(200) NOT NULL PRIMARY KEY, name varchar(200), \
            cluster varchar(200) NOT NULL, ip varchar(200) NOT NULL, coord boolean)".into(),
        /// The statement that inserts a row. Its five `?` parameters are the UUID, name, cluster,
        /// address and coordinator flag.
        insert_single_sql: String = "INSERT INTO jgroups VALUES (?, ?, ?, ?, ?)".into(),
        /// The statement that deletes a row. Its `?` parameter is the UUID.
        delete_single_sql: String = "DELETE FROM jgroups WHERE address=?".into(),
        /// The query for the rows of the cluster in its `?` parameter. Its first four columns are
        /// the UUID, name, address and coordinator flag.
        select_all_pingdata_sql: String =
            "SELECT address, name, ip, coord FROM jgroups WHERE cluster=?".into(),
        /// The statement that creates the procedure of `call_insert_sp`. Its errors are ignored.
        /// Default: none.
        insert_sp: Option<String> = None,
        /// The statement that replaces a row, with the parameters of `insert_single_sql`. Used only
        /// if `insert_sp` is set. Default: none, so a row is deleted and inserted in a transaction.
        call_insert_sp: Option<String> = None,
        /// Maximum time for one operation, including the connection. In milliseconds, default 10 s.
        operation_timeout: Duration = Duration::from_secs(10),
    }
}

impl JdbcPing2Config {
    /// Returns the statement that calls the stored procedure, without JDBC's braces.
    fn procedure_call(&self) -> Option<&str> {
        let call = non_blank(&self.insert_sp).and(non_blank(&self.call_insert_sp))?;
        Some(call.strip_prefix('{').and_then(|call| call.strip_suffix('}')).unwrap_or(call))
    }

    /// Returns `initialize_sql`. In MySQL, the default table has a character set that can hold any
    /// name, whatever that of the database is.
    #[cfg(any(feature = "postgres", feature = "mysql", feature = "sqlite"))]
    fn table_definition(&self) -> String {
        let is_mysql = self.connection_url.scheme().map(Dialect::of) == Ok(Some(Dialect::MySql));
        match is_mysql && self.initialize_sql == Self::default().initialize_sql {
            true => format!("{} CHARACTER SET utf8mb4", self.initialize_sql),
            false => self.initialize_sql.clone(),
        }
    }

    fn check_url(&self) -> Result<Vec<String>, PlanProblem> {
        let invalid = |why| {
            let what = format!("JDBC_PING2.connection_url is invalid: {why}");
            PlanProblem::error(&[("JDBC_PING2", "connection_url")], what)
        };
        let scheme = self.connection_url.scheme().map_err(invalid)?;
        let dialect = Dialect::of(scheme).ok_or_else(|| PlanProblem::Unavailable {
            protocol: "JDBC_PING2",
            why: format!(
                "rgroups has drivers for PostgreSQL, MySQL and SQLite, but not {scheme:?}"
            ),
        })?;
        let (feature, is_enabled) = match dialect {
            Dialect::Postgres => ("postgres", cfg!(feature = "postgres")),
            Dialect::MySql => ("mysql", cfg!(feature = "mysql")),
            Dialect::Sqlite => ("sqlite", cfg!(feature = "sqlite")),
        };
        let mut ignored = Vec::new();
        self.connection_url.for_driver(&mut ignored).map_err(invalid)?;
        if is_enabled {
            Ok(ignored)
        } else {
            Err(missing_feature("JDBC_PING2", "its database", feature))
        }
    }
}

impl ProtocolFactory for JdbcPing2Config {
    fn build(&self) -> Box<dyn Protocol> {
        self.layer()
    }

    fn derive(&mut self, plan: &StackPlan) {
        self.join_wait = self.join_wait.or(join_timeout(plan));
    }

    fn check(&self, _plan: &StackPlan, problems: &mut Vec<PlanProblem>) {
        match self.check_url() {
            Ok(ignored) => problems.extend(ignored.iter().map(|name| {
                let what =
                    format!("JDBC_PING2.connection_url: the driver ignores parameter {name:?}");
                PlanProblem::warning(&[("JDBC_PING2", "connection_url")], what)
            })),
            Err(problem) => problems.push(problem),
        }
        let insert = match self.procedure_call() {
            Some(call) => ("call_insert_sp", call, 5),
            None => ("insert_single_sql", self.insert_single_sql.as_str(), 5),
        };
        for (attribute, sql, expected) in [
            insert,
            ("delete_single_sql", &self.delete_single_sql, 1),
            ("select_all_pingdata_sql", &self.select_all_pingdata_sql, 1),
        ] {
            let (_, count) = placeholders::numbered(sql);
            if count != expected {
                let what = format!(
                    "JDBC_PING2.{attribute} has {count} `?` parameters, but must have {expected}"
                );
                problems.push(PlanProblem::error(&[("JDBC_PING2", attribute)], what));
            }
        }
    }

    #[cfg(any(feature = "postgres", feature = "mysql", feature = "sqlite"))]
    fn provider(&self) -> Option<Box<dyn rgroups_core::stack::provider::DiscoveryProvider>> {
        let table = table::Table::new(self.clone());
        Some(Box::new(crate::store::StoreProvider::new(table, self.cleanup()).sparing_listeners()))
    }
}

#[cfg(all(test, any(feature = "postgres", feature = "mysql", feature = "sqlite")))]
mod tests {
    use super::*;

    fn config(url: &str) -> JdbcPing2Config {
        JdbcPing2Config { connection_url: DatabaseUrl::new(url), ..Default::default() }
    }

    #[test]
    fn only_the_default_mysql_table_names_a_character_set() {
        assert!(config("mariadb://h/db").table_definition().ends_with("utf8mb4"));
        assert!(!config("postgres://h/db").table_definition().contains("utf8mb4"));
        let custom = JdbcPing2Config { initialize_sql: String::new(), ..config("mysql://h/db") };
        assert_eq!(custom.table_definition(), "");
    }

    #[test]
    #[cfg(feature = "sqlite")]
    fn lookup_does_not_create_a_database() {
        let file = std::env::temp_dir().join(format!("rgroups-missing-{}.db", std::process::id()));
        let mut provider = config(&format!("sqlite://{}", file.display())).provider().unwrap();
        assert!(provider.lookup("c").is_err() && !file.exists());
    }
}
