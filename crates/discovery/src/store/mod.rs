//! Discovery through a store that all members write: a directory, a bucket or a table.
//!
//! A store holds *items*: files, objects or rows. An item contains *entries*, each of which
//! describes one member. Its key names its *owner*, the member that it belongs to. A backend
//! implements [`Store`], and [`StoreProvider`] decides which items to write and delete.

mod item;
pub(crate) mod list;
mod listeners;
mod provider;

pub use item::{Entry, Item, Layout};
pub use provider::{Cleanup, StoreProvider};

use rgroups_core::stack::provider::ProviderError;

/// Maximum number of items that are read from a store.
pub(crate) const MAX_ITEMS: usize = 4096;

/// The operations of a backend. They may block.
pub trait Store: Send + 'static {
    /// Returns how entries are grouped into items.
    fn layout(&self) -> Layout;

    /// Describes the store for error messages, without credentials.
    fn location(&self) -> String;

    /// Returns the items of `cluster`. Skips malformed entries, and describes them in `warnings`.
    fn read(
        &mut self,
        cluster: &str,
        warnings: &mut Vec<String>,
    ) -> Result<Vec<Item>, ProviderError>;

    /// Creates or replaces an item atomically.
    fn write(&mut self, cluster: &str, item: &Item) -> Result<(), ProviderError>;

    /// Deletes an item. Succeeds if it does not exist.
    fn delete(&mut self, cluster: &str, key: &str) -> Result<(), ProviderError>;
}

#[cfg(test)]
mod tests;
