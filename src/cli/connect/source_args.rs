//! The flags of `quorate connect` that name a source (the database, topics or file that a connector reads) and its
//! mapping (the file that says which relationships to derive from each row).

use std::path::{Path, PathBuf};

use quorate_cli_common::failure::{Exit, Failure};
use quorate_cli_common::text_file;
use quorate_connect::error::ConnectorError;
use quorate_connect::kafka;
use quorate_connect::mapping::{Mapping, Problem, ScimSettings};
use quorate_connect::postgres::Address;
use quorate_io::Reloading;

/// The maximum size of a mapping file.
const MAPPING_BYTES: usize = 4 << 20;

/// A mapping and what it is for.
#[derive(Debug, Clone, clap::Args)]
pub(super) struct SourceArgs {
    /// Mapping file: which relationships to derive from each row
    #[arg(value_name = "MAPPING")]
    pub(super) mapping: PathBuf,
    #[command(flatten)]
    address: AddressArgs,
}

/// Where the rows are.
#[derive(Debug, Clone, clap::Args)]
pub(super) struct AddressArgs {
    /// Database: postgresql://USER@HOST:PORT/DATABASE; or topics: kafka://USER@BROKER:PORT,BROKER:PORT/PREFIX; for `run` also a
    /// file with JSON lines, or - for standard input
    #[arg(long, env = "QUORATE_SOURCE", hide_env_values = true, value_name = "SOURCE", help_heading = "Source")]
    source: Option<String>,
    /// File with the password of the source [default: the variable PGPASSWORD or KAFKA_PASSWORD]
    #[arg(long, env = "QUORATE_SOURCE_PASSWORD_FILE", value_name = "FILE", help_heading = "Source")]
    password_file: Option<PathBuf>,
}

/// The location of the source's rows.
pub(super) enum Location {
    Postgres(Address),
    Kafka(kafka::Address),
    Lines(PathBuf),
    /// An identity provider sends them.
    Scim(Box<ScimSettings>),
}

impl SourceArgs {
    /// Reads the mapping, and the location of the rows if the user named one. Fails if the rows there cannot be those of
    /// the mapping.
    pub(super) fn read(&self) -> Result<(Mapping, Option<Location>), Failure> {
        let mapping = read_mapping(&self.mapping)?;
        // An address in the environment is meant for another mapping.
        if let Some(settings) = mapping.scim().cloned() {
            return Ok((mapping, Some(Location::Scim(Box::new(settings)))));
        }
        let location = self.address.location()?;
        location.as_ref().map_or(Ok(()), |location| location.fits(&mapping))?;
        Ok((mapping, location))
    }
}

impl AddressArgs {
    /// The location of the rows, if the user named one.
    pub(super) fn location(&self) -> Result<Option<Location>, Failure> {
        let Some(source) = &self.source else { return Ok(None) };
        if kafka::Address::is_meant(source) {
            let address = kafka::Address::parse(source).map_err(|error| Failure::usage(error.to_string()))?;
            if !address.has_user() {
                return Ok(Some(Location::Kafka(address)));
            }
            let password = self.password("KAFKA_PASSWORD")?.ok_or_else(|| {
                Failure::usage("the password for the brokers is missing")
                    .hint("set KAFKA_PASSWORD, or use --password-file")
            })?;
            return Ok(Some(Location::Kafka(address.with_password(password))));
        }
        if !Address::is_meant(source) {
            if source.contains("://") {
                let message = format!("{:?} is not a valid source", source.split("://").next().unwrap_or_default());
                return Err(Failure::usage(message).hint(
                    "use postgresql://USER@HOST/DATABASE, kafka://BROKER:9092/PREFIX, or a file with JSON lines",
                ));
            }
            return Ok(Some(Location::Lines(file_name(source)?)));
        }
        let address = Address::parse(source).map_err(|error| Failure::usage(error.to_string()))?;
        Ok(Some(Location::Postgres(address.with_rotating_password(self.password("PGPASSWORD")?))))
    }

    /// The password from the file, or otherwise from the variable `name`.
    fn password(&self, name: &'static str) -> Result<Option<Reloading<String>>, Failure> {
        rotating_secret(self.password_file.as_deref(), name, Ok)
    }
}

/// A secret from `file`, which is read again for each use, or else from the variable `name`.
pub(super) fn rotating_secret<T: Send + Sync + 'static>(
    file: Option<&Path>,
    name: &'static str,
    parse: fn(String) -> Result<T, &'static str>,
) -> Result<Option<Reloading<T>>, Failure> {
    let Some(text) = text_file::secret(file, name)? else { return Ok(None) };
    let first = parse(text).map_err(Failure::usage)?;
    // Standard input and pipes can be read only once.
    let Some(file) = file.filter(|file| file.is_file()).map(Path::to_owned) else {
        return Ok(Some(Reloading::fixed(first)));
    };
    let read = move |in_force: Option<&T>| {
        let text =
            text_file::secret(Some(&file), name).ok().flatten().filter(|text| in_force.is_none() || !text.is_empty());
        text.ok_or("it is empty or unreadable")
            .and_then(parse)
            .map_err(|why| format!("cannot use {}: {why}", file.display()))
    };
    Reloading::new(&[], read).map(Some).map_err(Failure::usage)
}

/// Refuses a connection string with a password, which messages would show as the name of a file.
pub(super) fn file_name(text: &str) -> Result<PathBuf, Failure> {
    if text.to_lowercase().contains("password=") {
        return Err(Failure::usage(
            "write a database as postgresql://USER@HOST/DATABASE, and put its password into PGPASSWORD",
        ));
    }
    Ok(text.into())
}

impl Location {
    /// The address of the database. Fails for other sources.
    pub(super) fn database(self) -> Result<Address, Failure> {
        match self {
            Self::Postgres(address) => Ok(address),
            Self::Kafka(_) => Err(Failure::usage(
                "topics cannot be compared: they contain changes, not the current rows",
            )
            .hint(
                "compare with the database behind them: --source postgresql://…, or --rows TABLE=FILE; run --reconcile reads \
                 all topics again",
            )),
            Self::Scim(_) => Err(Failure::usage("an identity provider cannot be read, so it cannot be compared")
                .hint("run --reconcile lets it send everything again, and then removes the rest")),
            Self::Lines(_) => {
                Err(Failure::usage("only a database can be compared; name one with --source postgresql://…"))
            }
        }
    }

    fn fits(&self, mapping: &Mapping) -> Result<(), Failure> {
        match self {
            Self::Lines(file) if !mapping.tables().is_empty() => {
                let message = format!("{} is not a database, but the mapping has tables", file.display());
                const HINT: &str = "name their database as postgresql://USER@HOST/DATABASE, or write `relations` in \
                                    place of the tables";
                Err(Failure::usage(message).hint(HINT))
            }
            Self::Postgres(_) | Self::Kafka(_) if mapping.tables().is_empty() => {
                let message = "the mapping has no tables, so it cannot be used with a database";
                Err(Failure::usage(message).hint("`relations` are for a file of JSON lines"))
            }
            Self::Lines(_) | Self::Postgres(_) | Self::Kafka(_) | Self::Scim(_) => Ok(()),
        }
    }
}

/// The name under which the cluster stores the rows of `table`: that of the mapping, with its schema.
pub(super) fn stored_table(table: String) -> String {
    // JSON lines are stored as one table.
    if table.contains('.') || table == "lines" { table } else { format!("public.{table}") }
}

/// Reads a mapping file. The error lists all problems.
pub(super) fn read_mapping(file: &Path) -> Result<Mapping, Failure> {
    let text = text_file::read(file, MAPPING_BYTES)
        .map_err(|problem| Failure::usage(format!("cannot use {}: {problem}", file.display())))?;
    Mapping::parse(&text).map_err(|problems| invalid_mapping(file, &problems))
}

/// The failure if the user named no source.
pub(super) fn missing() -> Failure {
    Failure::usage("the source is missing").hint("add --source postgresql://USER@HOST/DATABASE, or set QUORATE_SOURCE")
}

/// The failure for an invalid mapping file: the message has the first problem, and the hint all others.
pub(super) fn invalid_mapping(file: &Path, problems: &[Problem]) -> Failure {
    let lines: Vec<String> = problems.iter().map(|problem| format!("{}:{problem}", file.display())).collect();
    let Some((first, more)) = lines.split_first() else { return Failure::usage("the mapping is wrong") };
    let failure = Failure::usage(first.clone()).because("INVALID_MAPPING");
    if more.is_empty() { failure } else { failure.hint(format!("also: {}", more.join("\n      "))) }
}

/// Converts the error of a connector to the failure of a command.
pub(super) fn failed(trouble: &ConnectorError) -> Failure {
    let exit = match trouble {
        ConnectorError::Setup(_) => Exit::Usage,
        ConnectorError::Held { .. }
        | ConnectorError::Lost(_)
        | ConnectorError::Replaced(_)
        | ConnectorError::Altered(_)
        | ConnectorError::Stuck(_)
        | ConnectorError::Later(_) => Exit::Failed,
    };
    Failure::with_exit(exit, trouble.to_string())
}

/// The name of this machine, by which a connector is known to the cluster and to other connectors.
pub(super) fn host_name() -> String {
    nix::unistd::gethostname().ok().and_then(|name| name.into_string().ok()).unwrap_or_else(|| "connector".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mapping_fits_one_kind_of_source() {
        let mapping = |rest: &str| Mapping::parse(&format!("source = \"crm\"\n{rest}")).expect("valid");
        let tables = mapping("[tables.folders]\nrelationships = [\"folder:{id}#parent@folder:{parent_id}\"]");
        let relations = mapping("relations = [\"document#viewer\"]");
        let database = || Location::Postgres(Address::parse("postgresql://ada@localhost/crm").expect("valid"));
        // An address without its beginning looks like a file.
        let lines = || Location::Lines("localhost/crm".into());
        assert!(database().fits(&tables).is_ok() && lines().fits(&relations).is_ok());
        assert!(database().fits(&relations).is_err() && lines().fits(&tables).is_err());
    }

    #[test]
    fn rows_are_found_under_the_name_in_the_mapping() {
        for (given, stored) in [("members", "public.members"), ("hr.staff", "hr.staff"), ("lines", "lines")] {
            assert_eq!(stored_table(given.to_owned()), stored);
        }
    }
}
