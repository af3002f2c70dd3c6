//! Database URLs in the syntax of JDBC or of the native clients.

use rgroups_core::types::attributes::AttrValue;
use std::fmt;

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
pub struct DatabaseUrl(String);

/// The connection settings in the form that the driver accepts.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct DriverUrl {
    pub(super) dialect: Dialect,
    pub(super) url: String,
    /// The `user` parameter.
    pub(super) user: Option<String>,
    /// The `password` parameter.
    pub(super) password: Option<String>,
}

impl DatabaseUrl {
    /// Creates a URL. The validation of the stack reports an invalid one.
    #[must_use]
    pub fn new(text: &str) -> Self {
        Self(text.trim().to_owned())
    }

    fn split_scheme(&self) -> Result<(&str, &str), String> {
        let text = self.0.strip_prefix("jdbc:").unwrap_or(&self.0);
        text.split_once(':').ok_or("expected a URL such as jdbc:postgresql://host/name".into())
    }

    pub(super) fn scheme(&self) -> Result<&str, String> {
        Ok(self.split_scheme()?.0)
    }

    /// Translates the parameters of the JDBC drivers, and adds those without an equivalent to
    /// `ignored`. A TLS parameter without an equivalent is an error.
    pub(super) fn for_driver(&self, ignored: &mut Vec<String>) -> Result<DriverUrl, String> {
        let (scheme, rest) = self.split_scheme()?;
        let dialect = Dialect::of(scheme).ok_or_else(|| format!("unknown database {scheme:?}"))?;
        let (path, query) = rest.split_once('?').unwrap_or((rest, ""));
        let url = match (dialect, path.strip_prefix("//")) {
            (Dialect::Sqlite, _) => format!("sqlite:{path}"),
            (_, Some(server)) if server.rsplit('@').next().is_some_and(|s| s.contains(',')) => {
                return Err("a list of hosts is not supported; use one name or address".into());
            }
            (_, Some(_)) => format!("{scheme}:{path}"),
            (Dialect::Postgres, None) => format!("{scheme}://localhost/{path}"),
            (Dialect::MySql, None) => return Err(format!("expected {scheme}://host/name")),
        };
        let mut driver = DriverUrl { dialect, url, user: None, password: None };
        let mut parameters = Vec::new();
        // The TLS mode that a flag implies.
        let mut implied = None;
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, "true"));
            let if_true = |mode| value.eq_ignore_ascii_case("true").then_some(mode);
            let translated = match (dialect, name) {
                (_, "user") => {
                    driver.user = Some(crate::url::decode(value)?);
                    None
                }
                (_, "password") => {
                    driver.password = Some(crate::url::decode(value)?);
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
                (Dialect::MySql, "serverSslCert") => Some(format!("sslca={value}")),
                (Dialect::Postgres, "currentSchema") => {
                    Some(format!("options[search_path]={value}"))
                }
                (Dialect::Postgres, "ApplicationName") => Some(format!("application_name={value}")),
                (Dialect::Postgres, "sslmode" | "sslrootcert" | "sslcert" | "sslkey")
                | (Dialect::Postgres, "host" | "options" | "application_name")
                | (Dialect::MySql, "sslca" | "ssl-ca" | "sslcert" | "sslkey" | "socket") => {
                    Some(pair.to_owned())
                }
                _ if ["ssl", "store"].iter().any(|word| name.to_lowercase().contains(word)) => {
                    return Err(format!("TLS parameter {name:?} is not supported"));
                }
                _ => {
                    ignored.push(name.to_owned());
                    None
                }
            };
            parameters.extend(translated);
        }
        // An explicit mode takes precedence, because the last parameter applies.
        parameters.splice(..0, implied.map(|mode| format!("sslmode={mode}")));
        if !parameters.is_empty() {
            driver.url = format!("{}?{}", driver.url, parameters.join("&"));
        }
        Ok(driver)
    }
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
        // A password may contain any separator, so everything up to the last `@` is examined.
        let credentials = self.0.split_once("://").and_then(|(scheme, rest)| {
            let (credentials, server) = rest.rsplit_once('@')?;
            let (user, _) = credentials.split_once(':')?;
            let is_in_query = credentials.split_once('?').is_some_and(|(_, q)| q.contains('='));
            (!is_in_query).then(|| format!("{scheme}://{user}@{server}"))
        });
        let text = credentials.as_ref().unwrap_or(&self.0);
        let (path, query) = text.split_at(text.find(['?', ';']).unwrap_or(text.len()));
        f.write_str(path)?;
        let (mut separator, next) = if query.starts_with('?') { ('?', '&') } else { (';', ';') };
        for pair in query.get(1..).unwrap_or_default().split(next) {
            if !pair.is_empty() && !pair.to_lowercase().contains("password=") {
                write!(f, "{}{pair}", std::mem::replace(&mut separator, next))?;
            }
        }
        Ok(())
    }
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
        DatabaseUrl::new(url).for_driver(&mut Vec::new()).map(|driver| driver.url)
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
        let url = DatabaseUrl::new("jdbc:mysql://h/db?user=u&password=p%40&tcpKeepAlive=true");
        let driver = url.for_driver(&mut ignored).unwrap();
        assert_eq!((driver.user.as_deref(), driver.password.as_deref()), (Some("u"), Some("p@")));
        assert_eq!(ignored, ["tcpKeepAlive"]);
    }

    #[test]
    fn host_lists_and_unknown_tls_parameters_are_rejected() {
        assert!(translate("jdbc:postgresql://a,b/db").unwrap_err().contains("list of hosts"));
        assert!(translate("jdbc:postgresql://h/db?sslfactory=x").unwrap_err().contains("TLS"));
    }

    #[test]
    fn password_is_never_shown() {
        for (url, shown) in [
            ("postgres://u:p@ss@h:1/db", "postgres://u@h:1/db"),
            ("postgres://u:p?ss@h/db?password=x", "postgres://u@h/db"),
            ("jdbc:mysql://h:1/db?password=p@ss&user=u", "jdbc:mysql://h:1/db?user=u"),
            ("jdbc:sqlserver://h;user=u;password=p", "jdbc:sqlserver://h;user=u"),
        ] {
            assert_eq!(DatabaseUrl::new(url).show(), shown);
        }
    }
}
