//! The store of JDBC_PING2.

use super::JdbcPing2Config;
use super::connection::Connection;
use crate::blocking::Blocking;
use crate::settings::non_blank;
use crate::store::{Entry, Item, Layout, MAX_ITEMS, Store};
use rgroups_core::stack::provider::ProviderError;
use rgroups_core::types::secret::Secret;

#[derive(Debug)]
pub(super) struct Table {
    config: JdbcPing2Config,
    /// The connection of the last operation, if that succeeded.
    connection: Option<Connection>,
    /// Whether the last write succeeded, which shows that the table exists.
    is_initialized: bool,
    /// Whether a write was attempted. An observer never writes, and must not create the database.
    is_writer: bool,
    runtime: Blocking,
}

impl Table {
    pub(super) fn new(config: JdbcPing2Config) -> Self {
        Self {
            config,
            connection: None,
            is_initialized: false,
            is_writer: false,
            runtime: Blocking::default(),
        }
    }

    /// Runs an idempotent operation, and repeats it once on a new connection if it fails. The server
    /// may have closed an idle connection, or another member may have written the same row.
    fn run<T>(
        &mut self,
        operation: impl AsyncFn(&mut Connection, &JdbcPing2Config) -> Result<T, ProviderError>,
    ) -> Result<T, ProviderError> {
        let Self { config, connection: idle, runtime, is_writer, .. } = self;
        let mut driver = config.connection_url.for_driver(&mut Vec::new())?;
        let user = non_blank(&config.connection_username).map(str::to_owned);
        let password = config.connection_password.as_ref().map(Secret::reveal);
        driver.user = user.or(driver.user);
        driver.password = password.filter(|p| !p.is_empty()).map(Secret::from).or(driver.password);
        let mut attempt = async || {
            // A failure or a timeout drops the connection, which rolls its transaction back.
            let mut connection = match idle.take() {
                Some(connection) => connection,
                None => Connection::open(&driver, *is_writer).await?,
            };
            let value = operation(&mut connection, config).await?;
            *idle = Some(connection);
            Ok::<T, ProviderError>(value)
        };
        runtime.run(config.operation_timeout, async {
            match attempt().await {
                Err(_) => attempt().await,
                done => done,
            }
        })
    }
}

impl Store for Table {
    fn layout(&self) -> Layout {
        Layout::Rows
    }

    fn location(&self) -> String {
        format!("database {}", self.config.connection_url)
    }

    fn read(
        &mut self,
        cluster: &str,
        warnings: &mut Vec<String>,
    ) -> Result<Vec<Item>, ProviderError> {
        let rows = self.run(async |connection, config| {
            Ok(connection.select(&config.select_all_pingdata_sql, cluster).await?)
        })?;
        if rows.len() > MAX_ITEMS {
            warnings.push(format!("used only the first {MAX_ITEMS} rows"));
        }
        let mut items = Vec::new();
        for (key, name, address, coordinator) in rows.into_iter().take(MAX_ITEMS) {
            let member = Layout::Rows.owner(key.trim_end());
            let entry = member.zip(address.as_deref().and_then(Entry::parse_address));
            let entry = entry.map(|(member, address)| Entry {
                member,
                name: name.unwrap_or_default(),
                address,
                coordinator: coordinator.unwrap_or_default(),
            });
            if entry.is_none() {
                warnings.push(format!("skipped row {key:?}: invalid UUID or address"));
            }
            items.push(Item { key: key.trim_end().to_owned(), entries: Vec::from_iter(entry) });
        }
        Ok(items)
    }

    fn write(&mut self, cluster: &str, item: &Item) -> Result<(), ProviderError> {
        let [entry] = &item.entries[..] else { return Err("a row has exactly one entry".into()) };
        self.is_writer = true;
        let is_initialized = std::mem::take(&mut self.is_initialized);
        self.run(async |connection, config| {
            let table = config.table_definition();
            let definitions = [Some(table.as_str()), config.insert_sp.as_deref()];
            let mut failures = String::new();
            for sql in definitions.into_iter().flatten().filter(|_| !is_initialized) {
                // The table or procedure may exist already, so an error matters only if the write
                // fails too.
                if !sql.trim().is_empty()
                    && let Err(e) = connection.run(sql).await
                {
                    failures.push_str(&format!(" (initialization failed: {e})"));
                }
            }
            let (delete, insert) = match config.procedure_call() {
                Some(call) => (None, call),
                None => {
                    (Some(config.delete_single_sql.as_str()), config.insert_single_sql.as_str())
                }
            };
            let written = connection.replace(delete, insert, cluster, &item.key, entry).await;
            written.map_err(|e| format!("{e}{failures}").into())
        })?;
        self.is_initialized = true;
        Ok(())
    }

    fn delete(&mut self, _cluster: &str, key: &str) -> Result<(), ProviderError> {
        self.run(async |connection, config| {
            Ok(connection.delete(&config.delete_single_sql, key).await?)
        })
    }
}
