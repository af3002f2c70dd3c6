//! Database URLs in the syntax of JDBC or of the native clients.

use rgroups_core::types::attributes::AttrValue;
use rgroups_core::types::secret::Secret;
use std::collections::BTreeMap;
use std::fmt;

/// The remedy for a file of authorities that the driver would trust in addition to the system's.
pub(super) const OWN_AUTHORITY: &str = "the driver would also trust the authorities of the \
    system; replace those with the environment variable SSL_CERT_FILE instead";

/// The parameters that are shown after a password. Any other may be a part of that password.
const KNOWN_PARAMETERS: &str = "user host socket options currentSchema ApplicationName \
    application_name ssl useSSL useSsl requireSSL verifyServerCertificate sslMode sslmode ssl-mode \
    sslrootcert sslcert sslkey channel_binding";

/// A supported kind of database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dialect {
    Postgres,
    MySql,
    Sqlite,
}

impl Dialect {
    /// Returns the dialect that a URL scheme names.
    pub(super) fn of(scheme: &str) -> Option<Self> {
        match scheme {
            "postgres" | "postgresql" => Some(Self::Postgres),
            "mysql" | "mariadb" => Some(Self::MySql),
            "sqlite" => Some(Self::Sqlite),
            _ => None,
        }
    }
}

/// The URL of a database. It is formatted without its password.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct DatabaseUrl(Secret);

/// The connection settings in the form that the driver accepts.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct DriverUrl {
    pub(super) dialect: Dialect,
    pub(super) url: Secret,
    /// The `user` parameter.
    pub(super) user: Option<String>,
    /// The `password` parameter.
    pub(super) password: Option<Secret>,
    /// The decoded TLS parameters of PostgreSQL, by name.
    pub(super) tls: BTreeMap<String, String>,
}

impl DatabaseUrl {
    /// Creates a URL. The validation of the stack reports an invalid one.
    #[must_use]
    pub fn new(text: &str) -> Self {
        Self(text.trim().into())
    }

    fn split_scheme(&self) -> Result<(&str, &str), String> {
        let text = self.0.reveal().trim_start_matches("jdbc:");
        text.split_once(':').ok_or("expected a URL such as jdbc:postgresql://host/name".into())
    }

    pub(super) fn scheme(&self) -> Result<&str, String> {
        Ok(self.split_scheme()?.0)
    }

    /// Translates the parameters of the JDBC drivers, and adds those without an equivalent to
    /// `ignored`. A security requirement that cannot be enforced is an error.
    pub(super) fn for_driver(&self, ignored: &mut Vec<String>) -> Result<DriverUrl, String> {
        let (scheme, rest) = self.split_scheme()?;
        let dialect = Dialect::of(scheme).ok_or_else(|| format!("unknown database {scheme:?}"))?;
        let (path, query) = rest.split_once('?').unwrap_or((rest, ""));
        let mut url = match (dialect, path.strip_prefix("//")) {
            (Dialect::Sqlite, file) if is_private_database(file.unwrap_or(path)) => {
                return Err("SQLite needs the path of a file that all members share".into());
            }
            (Dialect::Sqlite, _) => format!("sqlite:{path}"),
            // The errors and warnings about the other parts would quote this password.
            (_, Some(server)) if ends_in_password(server, query) => {
                return Err("the password contains a `?`; write it as %3F".into());
            }
            (_, Some(server)) if server.rsplit('@').next().is_some_and(|s| s.contains(',')) => {
                return Err("a list of hosts is not supported; use one name or address".into());
            }
            (_, Some(_)) => format!("{scheme}:{path}"),
            (Dialect::Postgres, None) => format!("{scheme}://localhost/{path}"),
            (Dialect::MySql, None) => return Err(format!("expected {scheme}://host/name")),
        };
        let (mut user, mut password) = (None, None);
        let mut follows_password = false;
        let mut parameters = Vec::new();
        // The TLS mode that a flag implies.
        let mut implied = None;
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, "true"));
            let name = &*percent_encoding::percent_decode_str(name).decode_utf8_lossy();
            let shown =
                if follows_password && !is_known(name) { "(after the password)" } else { name };
            follows_password |= is_password(name);
            let if_true = |mode| value.eq_ignore_ascii_case("true").then_some(mode);
            let translated = match (dialect, name) {
                (_, "user") => {
                    user = Some(crate::url::decode(value)?);
                    None
                }
                (_, "password") => {
                    let decoded =
                        crate::url::decode(value).map_err(|_| "the password is not UTF-8")?;
                    password = Some(Secret::from(decoded.as_str()));
                    None
                }
                (Dialect::Postgres, "ssl") => {
                    implied = if_true("verify-full");
                    None
                }
                (Dialect::MySql, "useSSL" | "useSsl" | "requireSSL") => {
                    let mode = if scheme == "mariadb" { "verify_identity" } else { "required" };
                    implied = implied.or(if_true(mode));
                    None
                }
                (Dialect::MySql, "verifyServerCertificate") => {
                    implied = if_true("verify_ca").or(implied);
                    None
                }
                (Dialect::MySql, "sslMode" | "sslmode" | "ssl-mode") => {
                    Some(format!("sslmode={}", mysql_tls_mode(value)))
                }
                (Dialect::MySql, "serverSslCert" | "sslca" | "ssl-ca") => {
                    return Err(format!(
                        "TLS parameter {name:?} is not supported: {OWN_AUTHORITY}"
                    ));
                }
                (Dialect::Postgres, "currentSchema") => {
                    Some(format!("options[search_path]={value}"))
                }
                (Dialect::Postgres, "ApplicationName") => Some(format!("application_name={value}")),
                (Dialect::Postgres, "sslmode" | "sslrootcert" | "sslcert" | "sslkey")
                | (Dialect::Postgres, "host" | "options" | "application_name")
                | (Dialect::MySql, "sslcert" | "sslkey" | "socket") => {
                    Some(format!("{name}={value}"))
                }
                _ if is_security_requirement(name, value) => {
                    return Err(format!(
                        "TLS or authentication parameter {shown:?} is not supported"
                    ));
                }
                _ => {
                    ignored.push(shown.to_owned());
                    None
                }
            };
            parameters.extend(translated);
        }
        // An explicit mode takes precedence, because the last parameter applies.
        parameters.splice(..0, implied.map(|mode| format!("sslmode={mode}")));
        let mut tls = BTreeMap::new();
        for (name, value) in parameters.iter().filter_map(|pair| pair.split_once('=')) {
            if dialect == Dialect::Postgres && name.starts_with("ssl") {
                tls.insert(name.to_owned(), crate::url::decode(value)?);
            }
        }
        if !parameters.is_empty() {
            url = format!("{url}?{}", parameters.join("&"));
        }
        Ok(DriverUrl { dialect, url: url.as_str().into(), user, password, tls })
    }
}

fn is_known(parameter: &str) -> bool {
    KNOWN_PARAMETERS.split(' ').any(|known| known == parameter)
}

fn is_password(parameter: &str) -> bool {
    ["pass", "pwd", "secret", "token"].iter().any(|word| parameter.to_lowercase().contains(word))
}

/// Returns whether ignoring a parameter could give the password to a server that it excludes.
pub(super) fn is_security_requirement(name: &str, value: &str) -> bool {
    match name.to_lowercase().replace('_', "").as_str() {
        "channelbinding" | "gssencmode" => !matches!(value, "disable" | "allow" | "prefer"),
        name => ["ssl", "tls", "store", "require"].iter().any(|word| name.contains(word)),
    }
}

/// Returns whether SQLite opens a database that only one connection can see.
fn is_private_database(file: &str) -> bool {
    matches!(file.trim_start_matches("file:"), "" | ":memory:")
}

/// Returns whether the `?` between `server` and `query` is part of a password.
fn ends_in_password(server: &str, query: &str) -> bool {
    let is_credential = |pair: &str| pair.starts_with("user=") || pair.starts_with("password=");
    let has_port_and_path = server.split_once('/').is_some_and(|(host, _)| {
        host.ends_with(']') || host.rsplit(':').next().is_some_and(|p| p.parse::<u16>().is_ok())
    });
    server.contains(':')
        && !server.contains('@')
        && !has_port_and_path
        && query.split('&').any(|pair| pair.contains('@') && !is_credential(pair))
}

/// Maps the TLS modes of the MariaDB driver to those of the MySQL driver.
fn mysql_tls_mode(mode: &str) -> &str {
    match mode {
        "disable" => "disabled",
        "trust" => "required",
        "verify-ca" => "verify_ca",
        "verify-full" => "verify_identity",
        other => other,
    }
}

impl fmt::Display for DatabaseUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = without_password_parameters(self.0.reveal());
        // A password may contain any separator, so it extends to the last `@` that is not part of
        // the `user` parameter.
        let redacted = text.split_once("://").and_then(|(scheme, rest)| {
            let is_in_user = |at: &usize| {
                let before = rest[..*at].rsplit_once(['?', '&', ';']);
                before.is_some_and(|(_, pair)| pair.starts_with("user="))
            };
            let end = rest.rmatch_indices('@').map(|(at, _)| at).find(|at| !is_in_user(at))?;
            let (user, _) = rest[..end].split_once(':')?;
            Some(format!("{scheme}://{user}{}", &rest[end..]))
        });
        f.write_str(redacted.as_ref().unwrap_or(&text))
    }
}

/// Removes the parameters that hold a password, and the unknown ones after them.
fn without_password_parameters(url: &str) -> String {
    let mut text = String::new();
    let mut follows_password = false;
    for pair in url.split_inclusive(['?', '&', ';']) {
        let name = pair.split_once('=').map_or("", |(name, _)| name);
        follows_password |= is_password(name);
        if !follows_password || is_known(name) {
            text.push_str(pair);
        }
    }
    text.trim_end_matches(['?', '&', ';']).to_owned()
}

impl fmt::Debug for DatabaseUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.to_string(), f)
    }
}

impl AttrValue for DatabaseUrl {
    const KIND: &'static str = "a database URL";

    // Never fails, because the error of an attribute would quote the password.
    fn parse(text: &str) -> Option<Self> {
        Some(Self::new(text))
    }

    fn show(&self) -> String {
        self.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn translate(url: &str) -> Result<String, String> {
        DatabaseUrl::new(url).for_driver(&mut Vec::new()).map(|driver| driver.url.reveal().into())
    }

    #[test]
    fn jdbc_syntax_is_translated() {
        for (jdbc, expected) in [
            ("jdbc:postgresql:db", "postgresql://localhost/db"),
            ("jdbc:postgresql://[::1]/db?ssl", "postgresql://[::1]/db?sslmode=verify-full"),
            (
                "jdbc:postgresql://h/db?sslmode=require&ssl=true",
                "postgresql://h/db?sslmode=verify-full&sslmode=require",
            ),
            ("jdbc:mariadb://h/db?sslMode=verify-full", "mariadb://h/db?sslmode=verify_identity"),
            ("jdbc:mysql://h/db?useSSL=true", "mysql://h/db?sslmode=required"),
            ("jdbc:sqlite:/data/members.db", "sqlite:/data/members.db"),
        ] {
            assert_eq!(translate(jdbc).as_deref(), Ok(expected));
        }
    }

    #[test]
    fn credentials_are_extracted_and_unknown_parameters_reported() {
        let mut ignored = Vec::new();
        let url = DatabaseUrl::new("jdbc:mysql://h/db?user=u&tcpKeepAlive=true&password=p%40&rest");
        let driver = url.for_driver(&mut ignored).unwrap();
        assert_eq!((driver.user.as_deref(), driver.password), (Some("u"), Some("p@".into())));
        assert_eq!(ignored, ["tcpKeepAlive", "(after the password)"]);
    }

    #[test]
    fn host_lists_and_unknown_tls_parameters_are_rejected() {
        assert!(translate("jdbc:postgresql://a,b/db").unwrap_err().contains("list of hosts"));
        assert!(translate("jdbc:postgresql://h/db?sslfactory=x").unwrap_err().contains("TLS"));
    }

    #[test]
    fn requirements_that_the_driver_cannot_enforce_are_rejected() {
        for url in [
            "postgres://h/db?sslmode=require&channel_binding=require",
            "postgres://h/db?channel%5Fbinding=require",
            "jdbc:postgresql://h/db?channelBinding=require",
            "postgres://h/db?require_auth=scram-sha-256",
            "postgres://h/db?gssencmode=require",
            "mysql://h/db?sslmode=verify_ca&sslca=own.pem",
        ] {
            assert!(translate(url).unwrap_err().contains("is not supported"), "{url}");
        }
        assert!(translate("postgres://h/db?channel_binding=prefer").is_ok());
    }

    #[test]
    fn private_sqlite_databases_and_unescaped_passwords_are_rejected() {
        for url in ["sqlite://", "sqlite://:memory:", "jdbc:sqlite::memory:", "jdbc:sqlite:"] {
            assert!(translate(url).unwrap_err().contains("all members share"), "{url}");
        }
        assert!(translate("postgres://u:S3C?R=ET@h/db").unwrap_err().contains("%3F"));
        assert!(translate("postgres://h:1/db?ApplicationName=a@b&user=u@x").is_ok());
    }

    #[test]
    fn password_is_never_shown() {
        for (url, shown) in [
            ("postgres://u:p@ss@h:1/db", "postgres://u@h:1/db"),
            ("postgres://u:p?ss@h/db?password=x", "postgres://u@h/db"),
            ("jdbc:mysql://h:1/db?password=p@ss&user=u", "jdbc:mysql://h:1/db?user=u"),
            ("postgres://u:S3C?R=ET@h/db", "postgres://u@h/db"),
            ("postgres://u:1/a;b?c=d&e@h/db?x=y", "postgres://u@h/db?x=y"),
            ("postgres://u:p@h/db?password=a@b", "postgres://u@h/db"),
            ("jdbc:mysql://h:1/db?user=u@x&password=a;b&x=y", "jdbc:mysql://h:1/db?user=u@x"),
            ("mysql://h/db?pwd=a&b&sslmode=required", "mysql://h/db?sslmode=required"),
            ("jdbc:sqlserver://h;user=u;password=p", "jdbc:sqlserver://h;user=u"),
        ] {
            assert_eq!(DatabaseUrl::new(url).show(), shown);
        }
    }
}
