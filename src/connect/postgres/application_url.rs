//! Parses the URL by which an application reaches its database, as JDBC, Prisma and SQLAlchemy write it. Unlike an
//! [`Address`], it may have a password, a schema, and any options of its driver. No error repeats a password.

use super::address::Address;
use super::quoting::identifier;
use crate::tls::{AddressError, decode};

pub struct ApplicationUrl {
    /// Without the password.
    pub address: Address,
    pub password: Option<String>,
    /// The schemas in which the application looks for its tables, as a value of `search_path`.
    pub search_path: Option<String>,
}

impl ApplicationUrl {
    /// `None` if `text` has no scheme of PostgreSQL. `default_user` is for a URL that names none.
    pub fn parse(text: &str, default_user: &str) -> Option<Result<Self, AddressError>> {
        let (scheme, rest) = text.strip_prefix("jdbc:").unwrap_or(text).split_once("://")?;
        let is_postgres = matches!(scheme.split('+').next(), Some("postgresql" | "postgres"));
        is_postgres.then(|| Self::after_scheme(rest, text.starts_with("jdbc:"), default_user))
    }

    fn after_scheme(rest: &str, is_jdbc: bool, default_user: &str) -> Result<Self, AddressError> {
        let unescaped =
            || AddressError("in the URL's user and password, write %2F for /, %3F for ? and %25 for %".to_owned());
        let (authority, rest) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        let (database, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (login, hosts) = authority.rsplit_once('@').unwrap_or(("", authority));
        let options: Vec<(&str, &str)> = query.split('&').map(|it| it.split_once('=').unwrap_or((it, ""))).collect();
        // What looks like a port or a database may be a part of a password that has `/` or `?`.
        let has_at = |(name, value): &(&str, &str)| {
            name.contains('@') || value.contains('@') && !matches!(*name, "user" | "password")
        };
        if database.contains('@') || options.iter().any(has_at) {
            return Err(unescaped());
        }
        let option = |wanted: &str| options.iter().rfind(|(name, _)| *name == wanted).map(|(_, value)| *value);
        let text = |value: &str| decode(&value.replace('+', if is_jdbc { " " } else { "+" })).map_err(|_| unescaped());
        let (user, password) = login.split_once(':').map_or((login, None), |(user, password)| (user, Some(password)));
        let user = option("user").or(Some(user).filter(|it| !it.is_empty())).unwrap_or(default_user);
        let mut kept = Vec::new();
        // A certificate is always verified. In Prisma's URL, `sslcert` is that of the CA.
        match (option("sslmode"), option("ssl")) {
            (Some("prefer" | "allow"), _) => {}
            (Some("require" | "verify-ca"), _) | (None, Some("true" | "")) => {
                kept.push("sslmode=verify-full".to_owned())
            }
            (None, Some("false")) => kept.push("sslmode=disable".to_owned()),
            (mode, _) => kept.extend(mode.map(|mode| format!("sslmode={mode}"))),
        }
        let certificate = if option("sslkey").is_some() { "sslcert" } else { "sslrootcert" };
        for (name, meaning) in
            [("host", "host"), ("sslcert", certificate), ("sslkey", "sslkey"), ("sslrootcert", "sslrootcert")]
        {
            kept.extend(option(name).map(|value| format!("{meaning}={value}")));
        }
        let host = hosts.split(',').next().unwrap_or_default();
        let port = option("port").map(|port| format!(":{port}")).unwrap_or_default();
        let database = option("dbname").map_or_else(|| database.to_owned(), |name| format!("/{name}"));
        let address = Address::parse(&format!("postgresql://{user}@{host}{port}{database}?{}", kept.join("&")))?;
        let settings = option("options").map(text).transpose()?.unwrap_or_default();
        let in_settings = settings.split(' ').find_map(|it| Some(it.split_once("search_path=")?.1.to_owned()));
        let schema = option("schema").map(text).transpose()?.map(|name| identifier(&name));
        let path = option("currentSchema").or_else(|| option("search_path")).map(text).transpose()?;
        let password = option("password").or(password).map(text).transpose()?;
        Ok(Self { address, password, search_path: schema.or(path).or(in_settings) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_read_as_their_drivers_read_them() {
        for (text, address, password, path) in [
            (
                "postgresql://app:a%2Fb@h:6543/db?schema=Crm&pgbouncer=true",
                "app@h:6543/db",
                Some("a/b"),
                Some("\"Crm\""),
            ),
            ("postgres://app@h/db?sslmode=require&sslcert=ca.pem", "app@h/db?sslrootcert=ca.pem", None, None),
            (
                "jdbc:postgresql://h:1/db?user=app&password=a@b+c&currentSchema=a,b",
                "app@h:1/db",
                Some("a@b c"),
                Some("a,b"),
            ),
            ("jdbc:postgresql://localhost,other/db?ssl=true", "ada@localhost/db?sslmode=verify-full", None, None),
            ("jdbc:postgresql://h/db?ssl=false&ApplicationName=x", "ada@h/db?sslmode=disable", None, None),
            ("postgresql+psycopg://app@h?port=1&dbname=db&options=-c%20search_path%3Da", "app@h:1/db", None, Some("a")),
        ] {
            let url = ApplicationUrl::parse(text, "ada").expect(text).expect(text);
            let address = Address::parse(&format!("postgresql://{address}")).expect(address);
            assert_eq!(format!("{:?}", url.address), format!("{address:?}"));
            assert_eq!((url.password.as_deref(), url.search_path.as_deref()), (password, path));
        }
        assert!(ApplicationUrl::parse("jdbc:mysql://h/db", "ada").is_none());
        for password in ["secret/1", "secret?1", "secret?a=1", "secret%", "1/secret", "a@secret/1"] {
            let url = ApplicationUrl::parse(&format!("postgresql://app:{password}@h/db"), "ada").expect(password);
            assert!(url.is_err_and(|error| !error.to_string().contains("secret")), "{password}");
        }
    }
}
