//! The two dialects of caveat expressions: SpiceDB's and OpenFGA's, which give some expressions different meanings.

/// The rules that an expression follows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Dialect {
    /// The rules of SpiceDB: a caveat can have a result although parameters are missing, and an address is only in
    /// networks of its own kind.
    #[default]
    Spicedb,
    /// The rules of OpenFGA: a condition is not evaluated if any of its parameters is missing, and it may have no
    /// parameters. There are no optional values, a `uint` has the type `uint`, `ipaddress()` reads an address, and a
    /// network of IPv4 addresses inside IPv6 is an IPv4 network.
    Openfga,
}

impl Dialect {
    /// What the language calls a caveat.
    pub fn noun(self) -> &'static str {
        match self {
            Self::Spicedb => "caveat",
            Self::Openfga => "condition",
        }
    }
}
