//! Formats a change of a schema for people and for programs.

use std::fmt;

use quorate_wire::authzed::v1::reflection_schema_diff::Diff;
use quorate_wire::authzed::v1::{ReflectionCaveatParameter, ReflectionRelation, ReflectionRelationSubjectTypeChange};
use quorate_wire::quorate::v1::PlannedChange;
use serde_json::{Value, json};

/// A change of a schema: `+ relation document#viewer`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ChangeLine {
    /// `+` for an added element, `-` for a removed one, `~` for a changed one.
    sign: char,
    /// The kind of the element: a definition, a relation and so on.
    kind: &'static str,
    /// The name of the element: `document#viewer`, `on_weekdays.day`.
    name: String,
    /// The changed part; empty if the whole element was added or removed.
    detail: String,
    /// The expression of a permission or a caveat before and after, if it changed.
    expressions: Option<(String, String)>,
}

impl ChangeLine {
    /// Converts a change from a node; `None` if this version does not know its kind.
    pub(super) fn from_planned(planned: &PlannedChange) -> Option<Self> {
        const COMMENT: &str = "the comment";
        const EXPRESSION: &str = "the expression";
        let known = !planned.expression.is_empty();
        let expressions = known.then(|| (planned.previous_expression.clone(), planned.expression.clone()));
        let new = |sign, kind, name: String, detail: &str| {
            let detail = detail.to_owned();
            let expressions = expressions.clone();
            Self { sign, kind, name, detail, expressions }
        };
        let subject_type = &planned.subject_type;
        Some(match planned.change.as_ref()?.diff.as_ref()? {
            Diff::DefinitionAdded(it) => new('+', "definition", it.name.clone(), ""),
            Diff::DefinitionRemoved(it) => new('-', "definition", it.name.clone(), ""),
            Diff::DefinitionDocCommentChanged(it) => new('~', "definition", it.name.clone(), COMMENT),
            Diff::RelationAdded(it) => new('+', "relation", relation(it), ""),
            Diff::RelationRemoved(it) => new('-', "relation", relation(it), ""),
            Diff::RelationDocCommentChanged(it) => new('~', "relation", relation(it), COMMENT),
            Diff::RelationSubjectTypeAdded(it) => new('+', "subject type", changed_relation(it), subject_type),
            Diff::RelationSubjectTypeRemoved(it) => new('-', "subject type", changed_relation(it), subject_type),
            Diff::PermissionAdded(it) => new('+', "permission", member(&it.parent_definition_name, &it.name), ""),
            Diff::PermissionRemoved(it) => new('-', "permission", member(&it.parent_definition_name, &it.name), ""),
            Diff::PermissionDocCommentChanged(it) => {
                new('~', "permission", member(&it.parent_definition_name, &it.name), COMMENT)
            }
            Diff::PermissionExprChanged(it) => {
                new('~', "permission", member(&it.parent_definition_name, &it.name), EXPRESSION)
            }
            Diff::CaveatAdded(it) => new('+', "caveat", it.name.clone(), ""),
            Diff::CaveatRemoved(it) => new('-', "caveat", it.name.clone(), ""),
            Diff::CaveatDocCommentChanged(it) => new('~', "caveat", it.name.clone(), COMMENT),
            Diff::CaveatExprChanged(it) => new('~', "caveat", it.name.clone(), EXPRESSION),
            Diff::CaveatParameterAdded(it) => new('+', "caveat parameter", parameter(it), &it.r#type),
            Diff::CaveatParameterRemoved(it) => new('-', "caveat parameter", parameter(it), &it.r#type),
            Diff::CaveatParameterTypeChanged(it) => {
                let now = it.parameter.as_ref()?;
                new('~', "caveat parameter", parameter(now), &format!("{} → {}", it.previous_type, now.r#type))
            }
        })
    }

    /// The relation or permission that it concerns, as `document#viewer`.
    pub(super) fn member(&self) -> Option<&str> {
        matches!(self.kind, "relation" | "permission" | "subject type").then_some(self.name.as_str())
    }

    /// Converts the change to a JSON object.
    pub(super) fn to_json(&self) -> Value {
        let change = match self.sign {
            '+' => "added",
            '-' => "removed",
            _ => "changed",
        };
        let mut object = json!({ "change": change, "kind": self.kind, "name": self.name, "detail": self.detail });
        if let Some((previous, current)) = &self.expressions {
            object["previous_expression"] = json!(previous);
            object["expression"] = json!(current);
        }
        object
    }
}

impl fmt::Display for ChangeLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.sign, self.kind, self.name)?;
        match &self.expressions {
            Some((previous, current)) => write!(f, ": `{previous}` → `{current}`"),
            None if self.detail.is_empty() => Ok(()),
            None => write!(f, ": {}", self.detail),
        }
    }
}

fn member(definition: &str, name: &str) -> String {
    format!("{definition}#{name}")
}

fn relation(it: &ReflectionRelation) -> String {
    member(&it.parent_definition_name, &it.name)
}

fn changed_relation(it: &ReflectionRelationSubjectTypeChange) -> String {
    it.relation.as_ref().map(relation).unwrap_or_default()
}

fn parameter(it: &ReflectionCaveatParameter) -> String {
    format!("{}.{}", it.parent_caveat_name, it.name)
}

#[cfg(test)]
mod tests {
    use quorate_wire::authzed::v1::{
        ReflectionCaveatParameterTypeChange, ReflectionDefinition, ReflectionPermission, ReflectionSchemaDiff,
    };

    use super::*;

    #[test]
    fn a_change_is_one_line() {
        let relation = ReflectionRelation {
            name: "own".to_owned(),
            parent_definition_name: "doc".to_owned(),
            ..Default::default()
        };
        let changed =
            || ReflectionRelationSubjectTypeChange { relation: Some(relation.clone()), changed_subject_type: None };
        let parameter = ReflectionCaveatParameter {
            name: "num".to_owned(),
            r#type: "uint".to_owned(),
            parent_caveat_name: "odd".to_owned(),
        };
        let added = Diff::DefinitionAdded(ReflectionDefinition { name: "doc".to_owned(), ..Default::default() });
        let retyped = Diff::CaveatParameterTypeChanged(ReflectionCaveatParameterTypeChange {
            parameter: Some(parameter),
            previous_type: "int".to_owned(),
        });
        let cases = [
            (added, "", "+ definition doc"),
            (Diff::RelationDocCommentChanged(relation.clone()), "", "~ relation doc#own: the comment"),
            (Diff::RelationSubjectTypeAdded(changed()), "user:* with odd", "+ subject type doc#own: user:* with odd"),
            (
                Diff::RelationSubjectTypeRemoved(changed()),
                "user with expiration",
                "- subject type doc#own: user with expiration",
            ),
            (retyped, "", "~ caveat parameter odd.num: int → uint"),
        ];
        for (diff, subject_type, expected) in cases {
            let change = Some(ReflectionSchemaDiff { diff: Some(diff) });
            let planned = PlannedChange { change, subject_type: subject_type.to_owned(), ..Default::default() };
            assert_eq!(ChangeLine::from_planned(&planned).expect("known").to_string(), expected);
        }
        let unknown = Some(ReflectionSchemaDiff { diff: None });
        assert_eq!(ChangeLine::from_planned(&PlannedChange { change: unknown, ..Default::default() }), None);

        let permission = ReflectionPermission {
            name: "view".to_owned(),
            parent_definition_name: "doc".to_owned(),
            ..Default::default()
        };
        let change = Some(ReflectionSchemaDiff { diff: Some(Diff::PermissionExprChanged(permission)) });
        let earlier = PlannedChange { change, ..Default::default() };
        assert_eq!(
            ChangeLine::from_planned(&earlier).expect("known").to_string(),
            "~ permission doc#view: the expression"
        );
        let previous_expression = "own + zed".to_owned();
        let expression = "own".to_owned();
        let line =
            ChangeLine::from_planned(&PlannedChange { previous_expression, expression, ..earlier }).expect("known");
        assert_eq!(line.to_string(), "~ permission doc#view: `own + zed` → `own`");
        assert_eq!(line.to_json()["detail"], "the expression", "as ever");
        assert_eq!(line.to_json()["previous_expression"], "own + zed");
    }
}
