//! One declaration for each metric: its field, name, unit and help. Nodes, edges, connectors and the audit log declare
//! their metrics with these macros.

use std::hash::Hash;
use std::sync::atomic::AtomicU64;

use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::Registry;

/// A gauge of seconds, with fractions.
pub type SecondsGauge = Gauge<f64, AtomicU64>;

/// Declares a struct of metrics, with `Default` and `register`.
///
/// ```text
/// metrics! {
///     pub struct LogMetrics {
///         /// Time of an fsync of the log.
///         pub sync: Histogram = latency(), "log_sync" in Seconds;
///     }
///     groups { pub stalls: StallMetrics; }
///     state { opened: Instant = Instant::now(); }
/// }
/// ```
///
/// The comment of a metric is its help. Its initial value and its unit are optional. `groups` are other structs of
/// metrics. The fields of `state` are not scraped, and their initial values may use the fields above them.
#[macro_export]
macro_rules! metrics {
    (@initial) => { Default::default() };
    (@initial $initial:expr) => { $initial };
    (@register $registry:ident, $name:literal, $help:expr, $metric:expr) => { $registry.register($name, $help, $metric) };
    (@register $registry:ident, $name:literal, $help:expr, $metric:expr, $unit:ident) => {
        $registry.register_with_unit($name, $help, ::prometheus_client::registry::Unit::$unit, $metric)
    };
    (
        $(#[$attribute:meta])*
        $table_vis:vis struct $table:ident {
            $($(#[doc = $help:literal])+ $vis:vis $field:ident: $type:ty $(= $initial:expr)?, $name:literal $(in $unit:ident)?;)*
        }
        $(groups { $($group_vis:vis $group:ident: $group_type:ty;)* })?
        $(state { $($(#[$state_doc:meta])* $state_vis:vis $state:ident: $state_type:ty = $state_initial:expr;)* })?
    ) => {
        $(#[$attribute])*
        #[derive(Debug)]
        $table_vis struct $table {
            $($(#[doc = $help])+ $vis $field: $type,)*
            $($($group_vis $group: $group_type,)*)?
            $($($(#[$state_doc])* $state_vis $state: $state_type,)*)?
        }

        impl Default for $table {
            fn default() -> Self {
                $(let $field: $type = $crate::metrics!(@initial $($initial)?);)*
                $($(let $state: $state_type = $state_initial;)*)?
                Self { $($field,)* $($($group: Default::default(),)*)? $($($state,)*)? }
            }
        }

        impl $table {
            /// Adds the metrics to a registry.
            pub fn register(&self, registry: &mut ::prometheus_client::registry::Registry) {
                $(
                    // The registry adds a full stop.
                    let help = concat!($($help),+).trim_start().trim_end_matches('.');
                    $crate::metrics!(@register registry, $name, help, self.$field.clone() $(, $unit)?);
                )*
                $($(self.$group.register(registry);)*)?
            }
        }
    };
}

/// Declares the label sets of metric families. A field's name is the label's name.
#[macro_export]
macro_rules! labels {
    ($($(#[$attribute:meta])* $vis:vis struct $set:ident { $($label:ident: $type:ty),+ })+) => {$(
        $(#[$attribute])*
        #[derive(Debug, Clone, PartialEq, Eq, Hash, ::prometheus_client::encoding::EncodeLabelSet)]
        $vis struct $set { $(pub $label: $type),+ }
    )+};
}

/// A family whose members are scraped from the start: a rate would miss the first event of a member that appears later.
pub fn zeroed_family<L: Clone + Hash + Eq, M: Default>(members: impl IntoIterator<Item = L>) -> Family<L, M> {
    let family = Family::<L, M>::default();
    members.into_iter().for_each(|labels| drop(family.get_or_create(&labels)));
    family
}

/// Renders the metrics that `register` adds to `registry` as OpenMetrics 1.0, with those that every process has.
pub fn metrics_text(mut registry: Registry, register: impl FnOnce(&mut Registry)) -> String {
    register(&mut registry);
    let refused = ConstGauge::new(gauge_value(crate::refused_files().len()));
    registry.register("secret_files_refused", "Files with secrets or CAs whose new content cannot be used", refused);
    let mut text = String::new();
    encode(&mut text, &registry).expect("writing to a string cannot fail");
    text
}

/// The value of a gauge for a count.
pub fn gauge_value(count: impl TryInto<i64>) -> i64 {
    count.try_into().unwrap_or(i64::MAX)
}
