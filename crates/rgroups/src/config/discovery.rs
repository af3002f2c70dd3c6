//! Selects a discovery provider by URL, and lists the properties that configure providers.

#[cfg(feature = "unstable")]
use {
    crate::{Config, ConfigError, Endpoint},
    rgroups_core::plan::StackPlan,
};

/// The origin of the values that a discovery URL sets.
pub(super) const ORIGIN: &str = "discovery URL";

/// Properties and environment variables that set an attribute which the configuration omits, as
/// (property, protocol, attribute). They are those of JGroups and its add-ons.
pub(super) const PROPERTIES: [(&str, &str, &str); 31] = [
    ("jgroups.dns.dns_query", "DNS_PING", "dns_query"),
    ("jgroups.dns.dns_record_type", "DNS_PING", "dns_record_type"),
    ("SA_TOKEN_FILE", "KUBE_PING", "saTokenFile"),
    ("KUBERNETES_NAMESPACE", "KUBE_PING", "namespace"),
    ("KUBERNETES_LABELS", "KUBE_PING", "labels"),
    ("KUBERNETES_MASTER_PROTOCOL", "KUBE_PING", "masterProtocol"),
    ("KUBERNETES_SERVICE_HOST", "KUBE_PING", "masterHost"),
    ("KUBERNETES_SERVICE_PORT", "KUBE_PING", "masterPort"),
    ("KUBERNETES_API_VERSION", "KUBE_PING", "apiVersion"),
    ("KUBERNETES_SA_TOKEN_FILE", "KUBE_PING", "saTokenFile"),
    ("KUBERNETES_CA_CERTIFICATE_FILE", "KUBE_PING", "caCertFile"),
    ("KUBERNETES_CLIENT_CERTIFICATE_FILE", "KUBE_PING", "clientCertFile"),
    ("KUBERNETES_CLIENT_KEY_FILE", "KUBE_PING", "clientKeyFile"),
    ("KUBERNETES_CONNECT_TIMEOUT", "KUBE_PING", "connectTimeout"),
    ("KUBERNETES_READ_TIMEOUT", "KUBE_PING", "readTimeout"),
    ("KUBERNETES_OPERATION_ATTEMPTS", "KUBE_PING", "operationAttempts"),
    ("KUBERNETES_OPERATION_SLEEP", "KUBE_PING", "operationSleep"),
    ("KUBERNETES_USE_NOT_READY_ADDRESSES", "KUBE_PING", "useNotReadyAddresses"),
    (
        "KUBERNETES_SPLIT_CLUSTERS_DURING_ROLLING_UPDATE",
        "KUBE_PING",
        "split_clusters_during_rolling_update",
    ),
    ("jgroups.aws.s3.region_name", "S3_PING", "region_name"),
    ("JGROUPS_AWS_S3_REGION_NAME", "S3_PING", "region_name"),
    ("jgroups.aws.s3.bucket_name", "S3_PING", "bucket_name"),
    ("JGROUPS_AWS_S3_BUCKET_NAME", "S3_PING", "bucket_name"),
    ("jgroups.aws.s3.bucket_prefix", "S3_PING", "bucket_prefix"),
    ("JGROUPS_AWS_S3_BUCKET_PREFIX", "S3_PING", "bucket_prefix"),
    ("jgroups.aws.s3.endpoint", "S3_PING", "endpoint"),
    ("JGROUPS_AWS_S3_ENDPOINT", "S3_PING", "endpoint"),
    ("jgroups.aws.s3.path_style_access_enabled", "S3_PING", "path_style_access_enabled"),
    ("JGROUPS_AWS_S3_PATH_STYLE_ACCESS_ENABLED", "S3_PING", "path_style_access_enabled"),
    ("jgroups.aws.s3.kms_key_id", "S3_PING", "kms_key_id"),
    ("JGROUPS_AWS_S3_KMS_KEY_ID", "S3_PING", "kms_key_id"),
];

#[cfg(feature = "unstable")]
impl Config {
    /// Returns the TCP preset, in which members discover each other through the source at `url`.
    /// [`ChannelBuilder::discovery`](crate::ChannelBuilder::discovery) lists the schemes.
    ///
    /// # Errors
    ///
    /// Fails if the URL is malformed or sets an unknown attribute. A missing cargo feature is
    /// reported by [`Config::check`].
    pub fn discovery(url: &str) -> Result<Self, ConfigError> {
        let protocol =
            rgroups_discovery::from_url(url).map_err(|what| ConfigError::Stack(vec![what]))?;
        let plan = StackPlan::tcp([] as [Endpoint; 0]).insert_above("TCPPING", protocol.clone());
        let mut config = Self::from_plan(plan.without("TCPPING"));
        let defaults = super::registry().get(protocol.name());
        for name in protocol.list().iter().map(|attribute| attribute.name) {
            if protocol.show(name) != defaults.as_ref().and_then(|d| d.show(name)) {
                config.origins.insert((protocol.name().into(), name.into()), ORIGIN.into());
            }
        }
        Ok(config)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ConfigLoader;

    #[test]
    fn properties_name_existing_attributes() {
        for (_, protocol, attribute) in PROPERTIES {
            let config = crate::config::registry().get(protocol).expect(protocol);
            assert!(config.show(attribute).is_some(), "{protocol}.{attribute}");
        }
    }

    #[test]
    fn url_takes_precedence_over_properties() {
        let loader = ConfigLoader::new().define("jgroups.dns.dns_query", "other");
        let config = loader.apply(Config::discovery("dns://orders").unwrap()).unwrap();
        assert_eq!(config.plan().get("DNS_PING", "dns_query").unwrap(), "orders");
    }
}
