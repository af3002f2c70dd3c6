//! The store of S3_PING. The key of an object is `{prefix}/{cluster}/{file name}`.

use super::S3PingConfig;
use crate::blocking::Blocking;
use crate::settings::non_blank;
use crate::store::{Item, Layout, MAX_ITEMS, Store, list};
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};
use object_store::path::Path;
use object_store::{
    Attribute, Attributes, ClientOptions, Error, HeaderMap, HeaderValue, ObjectStore,
    ObjectStoreExt, RetryConfig,
};
use rgroups_core::stack::provider::ProviderError;
use std::net::Ipv4Addr;

#[derive(Debug)]
pub(super) struct Bucket {
    config: S3PingConfig,
    /// Created on first use.
    client: Option<AmazonS3>,
    runtime: Blocking,
}

impl Bucket {
    pub(super) fn new(config: S3PingConfig) -> Self {
        Self { config, client: None, runtime: Blocking::default() }
    }

    /// Runs one operation on the client.
    fn run<T>(
        &mut self,
        operation: impl AsyncFnOnce(&AmazonS3) -> object_store::Result<T>,
    ) -> Result<T, ProviderError> {
        let client = match &mut self.client {
            Some(client) => client,
            none => none.insert(builder(&self.config).build()?),
        };
        let operation = async { operation(client).await.map_err(|e| describe(&e).into()) };
        self.runtime.run(self.config.operation_timeout, operation)
    }

    /// Returns the path of the object `key`, or of the cluster's directory if `key` is empty.
    fn path(&self, cluster: &str, key: &str) -> Result<Path, ProviderError> {
        Ok(Path::parse(format!("{}/{cluster}/{key}", self.config.prefix()))?)
    }
}

/// Configures the client. Credentials come from the environment or the instance's role.
fn builder(config: &S3PingConfig) -> AmazonS3Builder {
    let mut builder = AmazonS3Builder::from_env()
        .with_bucket_name(&config.bucket_name)
        .with_disable_bulk_delete(true)
        .with_retry(RetryConfig { max_retries: 1, ..RetryConfig::default() });
    if config.acl_grant_bucket_owner_full_control {
        let mut headers = HeaderMap::new();
        headers.insert("x-amz-acl", HeaderValue::from_static("bucket-owner-full-control"));
        builder = builder.with_client_options(ClientOptions::new().with_default_headers(headers));
    }
    if let Some(region) = non_blank(&config.region_name) {
        builder = builder.with_region(region);
    }
    if let Some(key) = non_blank(&config.kms_key_id) {
        builder = builder.with_sse_kms_encryption(key);
    }
    // A dot in the bucket's name would not match the wildcard certificate of the host.
    let mut is_hosted = !config.path_style_access_enabled && !config.bucket_name.contains('.');
    let endpoint = non_blank(&config.endpoint).map(str::to_owned);
    let endpoint = endpoint
        .or_else(|| builder.get_config_value(&AmazonS3ConfigKey::S3Endpoint))
        .or_else(|| builder.get_config_value(&AmazonS3ConfigKey::Endpoint));
    if let Some((scheme, server)) = endpoint.as_deref().and_then(|url| url.split_once("://")) {
        let host = server.split([':', '/']).next().unwrap_or(server);
        is_hosted &= !host.starts_with('[') && host.parse::<Ipv4Addr>().is_err();
        let bucket = if is_hosted { format!("{}.", config.bucket_name) } else { String::new() };
        let url = format!("{scheme}://{bucket}{}", server.trim_end_matches('/'));
        builder = builder.with_config(AmazonS3ConfigKey::S3Endpoint, url);
        builder = builder.with_allow_http(scheme == "http");
    }
    builder.with_virtual_hosted_style_request(is_hosted)
}

/// Returns the root cause of an error. The outer messages contain the elapsed time, which would make
/// every repetition look like a new error.
fn describe(error: &Error) -> String {
    let causes = std::iter::successors(Some(error as &dyn std::error::Error), |&e| e.source());
    let cause = causes.last().map(ToString::to_string).unwrap_or_default();
    // An error response is an XML document that contains a unique request id.
    let field = |name: &str| Some(cause.split_once(&format!("<{name}>"))?.1.split_once('<')?.0);
    match (field("Code"), field("Message")) {
        (Some(code), message) => format!("{code}: {}", message.unwrap_or_default()),
        (None, _) => cause.clone(),
    }
}

impl Store for Bucket {
    fn layout(&self) -> Layout {
        Layout::Lists
    }

    fn location(&self) -> String {
        format!("s3://{}/{}", self.config.bucket_name, self.config.prefix())
    }

    fn read(
        &mut self,
        cluster: &str,
        warnings: &mut Vec<String>,
    ) -> Result<Vec<Item>, ProviderError> {
        let directory = self.path(cluster, "")?;
        let objects = self.run(async |s3| s3.list_with_delimiter(Some(&directory)).await)?.objects;
        if objects.len() > MAX_ITEMS {
            warnings.push(format!("read only the first {MAX_ITEMS} objects"));
        }
        let mut items = Vec::new();
        for object in objects.iter().take(MAX_ITEMS) {
            let key = object.location.filename().filter(|key| key.ends_with(list::SUFFIX));
            let Some(key) = key else { continue };
            if object.size > list::MAX_BYTES {
                let reason = format!("the object exceeds {} bytes", list::MAX_BYTES);
                items.push(list::skip(key, &reason, warnings));
                continue;
            }
            let content = self.run(async |s3| match s3.get(&object.location).await {
                // The object was deleted after it was listed.
                Err(Error::NotFound { .. }) => Ok(None),
                found => found?.bytes().await.map(Some),
            })?;
            items.extend(content.map(|content| list::parse(key, &content, warnings)));
        }
        Ok(items)
    }

    fn write(&mut self, cluster: &str, item: &Item) -> Result<(), ProviderError> {
        let (path, content) = (self.path(cluster, &item.key)?, list::format(item));
        let attributes = Attributes::from_iter([(Attribute::ContentType, "text/plain")]);
        self.run(async |s3| s3.put_opts(&path, content.into(), attributes.into()).await).map(drop)
    }

    fn delete(&mut self, cluster: &str, key: &str) -> Result<(), ProviderError> {
        let path = self.path(cluster, key)?;
        self.run(async |s3| match s3.delete(&path).await {
            Err(Error::NotFound { .. }) => Ok(()),
            deleted => deleted,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bucket_is_part_of_the_host_unless_that_is_impossible() {
        for (endpoint, path_style, expected) in [
            ("https://s3.example.org/", false, "https://b.s3.example.org"),
            ("https://s3.example.org", true, "https://s3.example.org"),
            ("http://10.0.0.1:9000", false, "http://10.0.0.1:9000"),
            ("http://[::1]:9000", false, "http://[::1]:9000"),
        ] {
            let config = S3PingConfig {
                bucket_name: "b".into(),
                endpoint: Some(endpoint.into()),
                path_style_access_enabled: path_style,
                ..S3PingConfig::default()
            };
            let url = builder(&config).get_config_value(&AmazonS3ConfigKey::S3Endpoint);
            assert_eq!(url.as_deref(), Some(expected));
        }
    }
}
