//! Selects and configures a discovery protocol with one URL.

use crate::kubernetes::SERVICE_ACCOUNT;
use crate::s3::S3_CREDENTIALS;
use crate::{
    DatabaseUrl, DnsPingConfig, FilePingConfig, JdbcPing2Config, KubePingConfig, S3PingConfig,
};
use percent_encoding::percent_decode_str;
use rgroups_core::plan::ProtocolConfig;
use rgroups_core::types::attributes::Attributes;

const SCHEMES: &str = "file://, dns://, postgres://, mysql://, sqlite://, k8s:// or s3://";

/// Returns the discovery protocol that `url` describes. Query parameters set its attributes; those
/// of a database URL that are not attributes go to the driver. Cleanup of a store is enabled.
///
/// # Errors
///
/// Returns a sentence that describes the problem. It does not quote the URL, which may contain a
/// password.
pub fn from_url(url: &str) -> Result<ProtocolConfig, String> {
    parse(url.trim()).map_err(|why| format!("invalid discovery URL: {why}"))
}

fn parse(url: &str) -> Result<ProtocolConfig, String> {
    let (base, query) = url.split_once('?').unwrap_or((url, ""));
    let (scheme, target) = base.split_once("://").ok_or_else(|| format!("expected {SCHEMES}"))?;
    let mut parameters: Vec<&str> = query.split('&').filter(|pair| !pair.is_empty()).collect();
    let (first, rest) = target.split_once('/').unwrap_or((target, ""));
    // A secret key may contain a slash, which separates it from the `@`.
    if scheme == "s3" && first.contains([':', '@']) {
        return Err(format!("the URL must not contain credentials; {S3_CREDENTIALS}"));
    }
    if matches!(scheme, "dns" | "k8s") && first.contains('@') {
        return Err("the URL must not contain credentials".into());
    }
    let remove_all_data_on_view_change = true;
    let mut config: ProtocolConfig = match scheme {
        "file" => {
            let location = decode(target)?;
            FilePingConfig { location, remove_all_data_on_view_change, ..Default::default() }.into()
        }
        "dns" => dns(target.trim_end_matches('/'))?.into(),
        "k8s" => {
            let own = || std::fs::read_to_string(format!("{SERVICE_ACCOUNT}/namespace")).ok();
            let namespace = Some(decode(first)?).filter(|name| !name.is_empty()).or_else(own);
            let labels = Some(decode(rest)?).filter(|labels| !labels.is_empty());
            KubePingConfig { namespace, labels, ..Default::default() }.into()
        }
        "s3" => S3PingConfig {
            bucket_name: decode(first)?,
            bucket_prefix: decode(rest)?,
            remove_all_data_on_view_change,
            ..Default::default()
        }
        .into(),
        "postgres" | "postgresql" | "mysql" | "mariadb" | "sqlite" => {
            let config = JdbcPing2Config { remove_all_data_on_view_change, ..Default::default() };
            let is_attribute = |pair: &&str| config.show(split(pair).0).is_some();
            let (attributes, driver): (_, Vec<_>) = parameters.into_iter().partition(is_attribute);
            parameters = attributes;
            let url = format!("{base}?{}", driver.join("&"));
            let connection_url = DatabaseUrl::new(url.trim_end_matches('?'));
            JdbcPing2Config { connection_url, ..config }.into()
        }
        _ => return Err(format!("unknown scheme {scheme:?}; expected {SCHEMES}")),
    };
    for (name, value) in parameters.into_iter().map(split) {
        config.set(name, &decode(value)?).map_err(|e| format!("{}: {e}", config.name()))?;
    }
    Ok(config)
}

/// Parses `NAMES` or `NAMES:PORT`. An IPv6 address is in brackets.
fn dns(target: &str) -> Result<DnsPingConfig, String> {
    let (names, port) = match target.rsplit_once(':') {
        Some((names, port)) if !port.contains(']') => (names, Some(port)),
        Some(_) | None => (target, None),
    };
    let port = port.map(|p| p.parse().map_err(|_| format!("invalid port {p:?}"))).transpose()?;
    Ok(DnsPingConfig { dns_query: names.replace(['[', ']'], ""), port, ..Default::default() })
}

fn split(pair: &str) -> (&str, &str) {
    pair.split_once('=').unwrap_or((pair, ""))
}

/// Decodes the `%XX` escapes of a URL component.
pub(crate) fn decode(text: &str) -> Result<String, String> {
    let decoded = percent_decode_str(text).decode_utf8();
    decoded.map(Into::into).map_err(|_| "a percent escape is not valid UTF-8".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_sets_the_attributes_of_its_protocol() {
        for (url, protocol, attributes) in [
            ("file:///a%20b", "FILE_PING", "location=/a b;remove_all_data_on_view_change=true"),
            ("file://members", "FILE_PING", "location=members"),
            ("dns://a,b:7900", "DNS_PING", "dns_query=a,b;port=7900"),
            ("dns://[::1]:7800", "DNS_PING", "dns_query=::1;port=7800"),
            ("dns://[::1]", "DNS_PING", "dns_query=::1;port="),
            ("dns://_m._tcp.a?dns_record_type=srv", "DNS_PING", "dns_record_type=SRV;port="),
            ("k8s://shop/a.io/b=c,d", "KUBE_PING", "namespace=shop;labels=a.io/b=c,d"),
            ("s3://b/x/y?endpoint=http://h:1", "S3_PING", "bucket_prefix=x/y;endpoint=http://h:1"),
            (
                "postgres://u:p@h/db?sslmode=require&operation_timeout=2s",
                "JDBC_PING2",
                "connection_url=postgres://u@h/db?sslmode=require;operation_timeout=2000ms",
            ),
        ] {
            let config = from_url(url).unwrap();
            assert_eq!(config.name(), protocol);
            for (name, value) in attributes.split(';').map(split) {
                assert_eq!(config.show(name).as_deref(), Some(value), "{url}");
            }
        }
    }

    #[test]
    fn error_names_the_invalid_part() {
        for (url, expected) in [
            ("orders", "expected file://"),
            ("zk://u:secret@h", "unknown scheme \"zk\""),
            ("s3://key:secret@bucket/p", "AWS_ACCESS_KEY_ID"),
            ("s3://key:secret/x@bucket/p", "AWS_ACCESS_KEY_ID"),
            ("dns://u:secret@h", "credentials"),
            ("dns://a:b", "invalid port \"b\""),
            ("dns://a?dns_adress=b", "did you mean \"dns_address\"?"),
        ] {
            let error = from_url(url).unwrap_err();
            assert!(error.contains(expected) && !error.contains("secret"), "{error}");
        }
    }
}
