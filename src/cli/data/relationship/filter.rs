//! The filter flags of commands that read, delete or watch relationships.

use quorate_cli_common::connection::ConnectionArgs;
use quorate_cli_common::failure::Failure;
use quorate_core::caveat::ValueType;
use quorate_core::model::SubjectRef;
use quorate_core::text_encoding::unescape_name;
use quorate_validation::text_format::plain_values;
use quorate_validation::text_format::relationship_syntax::in_any_language;
use quorate_wire::authzed::v1::subject_filter::RelationFilter;
use quorate_wire::authzed::v1::{RelationshipFilter, SubjectFilter};

use crate::value_speller::ValueSpeller;

/// Parts of relationships. Omitted parts match anything.
#[derive(Debug, Clone, Default, clap::Args)]
pub(crate) struct FilterArgs {
    /// Only resources of this type
    #[arg(long, value_name = "TYPE", help_heading = "Filter")]
    resource_type: Option<String>,
    /// Only resources with this id
    #[arg(long, value_name = "ID", help_heading = "Filter")]
    resource_id: Option<String>,
    /// Only resources whose id begins with this
    #[arg(long, value_name = "PREFIX", conflicts_with = "resource_id", help_heading = "Filter")]
    resource_id_prefix: Option<String>,
    /// Only this relation
    #[arg(long, help_heading = "Filter")]
    relation: Option<String>,
    /// Only subjects of this type
    #[arg(long, value_name = "TYPE", help_heading = "Filter")]
    subject_type: Option<String>,
    /// Only subjects with this id, or this value of an attribute
    #[arg(long, value_name = "ID", requires = "subject_type", allow_negative_numbers = true, help_heading = "Filter")]
    subject_id: Option<String>,
    /// Only subjects with this relation; if empty, only subjects without one
    #[arg(long, value_name = "RELATION", requires = "subject_type", help_heading = "Filter")]
    subject_relation: Option<String>,
}

impl FilterArgs {
    /// Replaces what `relationship touch` takes and `relationship read` prints with the names that are stored.
    pub(crate) async fn spell(&mut self, connection: &ConnectionArgs) -> Result<(), Failure> {
        let names = [&mut self.resource_type, &mut self.resource_id, &mut self.resource_id_prefix, &mut self.relation];
        for name in names.into_iter().chain([&mut self.subject_type, &mut self.subject_relation]).flatten() {
            *name = unescape_name(name).into_owned();
        }
        let (Some(of), Some(id)) = (self.subject_type.as_deref(), &mut self.subject_id) else { return Ok(()) };
        // Left for `to_wire_of_full_parts` to refuse.
        if id.trim().is_empty() {
            return Ok(());
        }
        let name = unescape_name(id).into_owned();
        let value = ValueType::of_name(of);
        let spelled = match (plain_values::quoted_id(of, id), in_any_language(|it| SubjectRef::of(it, of, &name, ""))) {
            (Some(spelled), _) => spelled,
            (None, Ok(subject)) => {
                Ok(ValueSpeller::new(connection).subject(subject).await?.object.object_id.to_string())
            }
            (None, Err(_)) => value.map_or(Ok(name), |value| plain_values::spell(value, id, None)),
        };
        *id = spelled.map_err(|problem| Failure::usage(format!("--subject-id: {problem}")))?;
        Ok(())
    }

    /// Converts the filter to the wire format; `None` without any part, since that would match everything.
    pub(crate) fn to_wire(&self) -> Option<RelationshipFilter> {
        let text = |part: &Option<String>| part.clone().unwrap_or_default();
        let optional_subject_filter = self.subject_type.as_ref().map(|subject_type| SubjectFilter {
            subject_type: subject_type.clone(),
            optional_subject_id: text(&self.subject_id),
            optional_relation: self.subject_relation.clone().map(|relation| RelationFilter { relation }),
        });
        let filter = RelationshipFilter {
            resource_type: text(&self.resource_type),
            optional_resource_id: text(&self.resource_id),
            optional_resource_id_prefix: text(&self.resource_id_prefix),
            optional_relation: text(&self.relation),
            optional_subject_filter,
        };
        (filter != RelationshipFilter::default()).then_some(filter)
    }

    /// The same for operations that cannot be undone. Refuses empty parts: an unset variable in a script leaves one,
    /// and the filter would match much more than intended.
    pub(super) fn to_wire_of_full_parts(&self) -> Result<Option<RelationshipFilter>, Failure> {
        let parts = [
            ("--resource-type", &self.resource_type),
            ("--resource-id", &self.resource_id),
            ("--resource-id-prefix", &self.resource_id_prefix),
            ("--relation", &self.relation),
            ("--subject-type", &self.subject_type),
            ("--subject-id", &self.subject_id),
        ];
        match parts.iter().find(|(_, part)| part.as_ref().is_some_and(|part| part.trim().is_empty())) {
            Some((flag, _)) => Err(Failure::usage(format!("{flag} is empty; nothing was deleted"))
                .hint(format!("omit {flag} to match anything"))),
            None => Ok(self.to_wire()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_part_matches_anything_only_where_nothing_is_lost() {
        let text = |text: &str| Some(text.to_owned());
        let filter = FilterArgs { resource_type: text("document"), resource_id: text(""), ..FilterArgs::default() };
        assert!(filter.to_wire().is_some());
        let refused = filter.to_wire_of_full_parts().expect_err("every document would match");
        assert!(refused.message().starts_with("--resource-id is empty"), "{refused:?}");
        let whole = FilterArgs { subject_type: text("user"), subject_relation: text(""), ..FilterArgs::default() };
        assert_eq!(whole.to_wire_of_full_parts().expect("empty on purpose"), whole.to_wire());
        assert_eq!(FilterArgs::default().to_wire_of_full_parts().expect("nothing is empty"), None);
    }
}
