//! The rules file (*mapping file*) for gateways such as nginx: converts an HTTP request to a permission check. The path
//! and the method select a rule; the path, the headers and the claims of a token fill in its variables. A request
//! without a rule is refused.
//!
//! ```toml
//! subject = "user:{jwt:sub}"
//! jwt = { keys = "jwks.json", issuer = "https://id.example.com", audience = "shop" }
//!
//! [[rule]]
//! path = "/orders/{order}"
//! resource = "order:{order}"
//! permission = { GET = "view", PUT = "edit" }
//!
//! [[test]]
//! request = "GET /orders/7"
//! claims = { sub = "alice" }
//! expect = "order:7#view@user:alice"
//! ```

mod method_override;
mod path_pattern;
mod request_host;
mod request_path;
mod rule;
mod rule_set;
mod spellings;
mod template;
mod toml_table;

pub use rule::RuleResult;
pub use rule_set::{Explained, RuleWarning, Rules, request_line};
pub(crate) use template::{Claims, single};
pub use toml_table::MappingError;
