//! Connects to PostgreSQL, and verifies the server by the
//! [rules of libpq](https://www.postgresql.org/docs/current/libpq-ssl.html).

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests;
#[cfg(target_os = "linux")]
mod tunnel;

use super::database_url::is_security_requirement;
use rgroups_core::stack::provider::ProviderError;
use sqlx::postgres::{PgConnectOptions, PgSslMode};
use sqlx::{ConnectOptions as _, PgConnection};
use std::collections::BTreeMap;
use std::env;
use std::path::{Path, PathBuf};

/// The environment variables of libpq that the driver ignores, without their prefix `PG`.
const UNSUPPORTED_VARIABLES: [&str; 6] =
    ["CHANNELBINDING", "GSSENCMODE", "REQUIREAUTH", "REQUIREPEER", "SSLCRL", "SSLCRLDIR"];

/// Connects with the TLS parameters of a URL, whose defaults come from the environment.
pub(super) async fn connect(
    options: PgConnectOptions,
    tls: &BTreeMap<String, String>,
) -> Result<PgConnection, ProviderError> {
    let setting = |name: &str| {
        let variable = || env::var(format!("PG{}", name.to_uppercase())).ok();
        tls.get(name).cloned().or_else(variable).filter(|value| !value.is_empty())
    };
    for name in UNSUPPORTED_VARIABLES {
        if setting(name).is_some_and(|value| is_security_requirement(name, &value)) {
            return Err(format!("the environment variable PG{name} is not supported").into());
        }
    }
    let mode = setting("sslmode").map(|mode| mode.parse()).transpose()?;
    let authorities = setting("sslrootcert").map(PathBuf::from).or_else(default_authorities);
    let is_system = authorities.as_deref() == Some(Path::new("system"));
    let is_unix_socket = options.get_socket().is_some() || options.get_host().starts_with('/');
    let options = match (mode, authorities) {
        _ if is_unix_socket => options.ssl_mode(PgSslMode::Disable),
        (None | Some(PgSslMode::VerifyFull), _) if is_system => {
            options.ssl_mode(PgSslMode::VerifyFull).ssl_root_cert_from_pem(Vec::new())
        }
        _ if is_system => return Err("sslrootcert=system requires sslmode=verify-full".into()),
        // These modes fall back to plain text, which would defeat the verification.
        (None | Some(PgSslMode::Allow | PgSslMode::Prefer), _)
            if setting("sslrootcert").is_some() =>
        {
            return Err("sslrootcert requires sslmode=require, verify-ca or verify-full".into());
        }
        (None | Some(PgSslMode::Disable | PgSslMode::Allow | PgSslMode::Prefer), _)
        | (Some(PgSslMode::Require), None) => options,
        (Some(PgSslMode::VerifyCa | PgSslMode::VerifyFull), None) => {
            return Err("this sslmode requires sslrootcert=FILE or sslrootcert=system".into());
        }
        #[cfg(target_os = "linux")]
        (Some(mode), Some(file)) => {
            let checks_name = matches!(mode, PgSslMode::VerifyFull);
            let tls = tunnel::config(&file, checks_name, setting("sslcert"), setting("sslkey"))?;
            return tunnel::connect(options, tls).await;
        }
        #[cfg(not(target_os = "linux"))]
        (Some(_), Some(_)) => {
            let remedy = super::database_url::OWN_AUTHORITY;
            return Err(format!("sslrootcert must be `system` on this platform: {remedy}").into());
        }
    };
    Ok(options.connect().await?)
}

fn default_authorities() -> Option<PathBuf> {
    Some(env::home_dir()?.join(".postgresql/root.crt")).filter(|file| file.exists())
}
