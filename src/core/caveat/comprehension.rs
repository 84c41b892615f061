//! Evaluates the CEL macros that iterate over a list or the keys of a map. `all` and `exists` are chains of `&&` and
//! `||` over the elements. The others build a result, and fail as soon as one element fails. Missing parameters are
//! reported as in SpiceDB, where a missing condition hides those that were missing before it.

use super::ast::ComprehensionKind;
use super::evaluate::{EvaluationResult, Evaluator, MissingParameters, Stop, decides, either};
use super::typed_ast::{ComprehensionNode, Node};
use super::value::Value;

impl Evaluator<'_> {
    pub(super) fn fold(&mut self, fold: &ComprehensionNode) -> EvaluationResult {
        let elements: Vec<Value> = match self.evaluate(&fold.range)? {
            Value::List(list) => {
                self.spend(list.len() as u64)?;
                list.to_vec()
            }
            Value::Map(map) => {
                self.spend(map.len() as u64)?;
                map.keys().map(super::value::Key::to_value).collect()
            }
            other => return Err(Stop::Failed(format!("{} has no elements to go through", other.type_name()))),
        };
        match (fold.kind, &fold.condition) {
            (ComprehensionKind::All, Some(condition)) => self.quantify(elements, condition, false),
            (ComprehensionKind::Exists, Some(condition)) => self.quantify(elements, condition, true),
            (ComprehensionKind::All | ComprehensionKind::Exists, None) => {
                Err(Stop::Failed("a macro has no condition".to_owned()))
            }
            (ComprehensionKind::ExistsOne, condition) => {
                let chosen = self.collect(elements, condition.as_ref(), None)?;
                Ok(Value::Bool(chosen.len() == 1))
            }
            (ComprehensionKind::Filter | ComprehensionKind::Map, condition) => {
                self.collect(elements, condition.as_ref(), fold.transform.as_ref()).map(Value::list)
            }
        }
    }

    fn quantify(&mut self, elements: Vec<Value>, condition: &Node, settles: bool) -> EvaluationResult {
        let mut undecided = Ok(Value::Bool(!settles));
        for element in elements {
            self.locals.push(element);
            let next = self.evaluate(condition);
            self.locals.pop();
            undecided = either(undecided, next, settles);
            if decides(&undecided, settles) {
                break;
            }
        }
        undecided
    }

    /// The elements for which the condition holds, after the transformation if there is one.
    fn collect(
        &mut self,
        elements: Vec<Value>,
        condition: Option<&Node>,
        transform: Option<&Node>,
    ) -> Result<Vec<Value>, Stop> {
        let mut needed = MissingParameters::default();
        let mut collected = Vec::new();
        for element in elements {
            self.locals.push(element);
            let step = self.collect_one(condition, transform, &mut needed);
            self.locals.pop();
            collected.extend(step?);
        }
        needed.all(collected)
    }

    fn collect_one(
        &mut self,
        condition: Option<&Node>,
        transform: Option<&Node>,
        needed: &mut MissingParameters,
    ) -> Result<Option<Value>, Stop> {
        if let Some(condition) = condition {
            let chosen = self.condition(condition);
            if matches!(chosen, Err(Stop::Missing(_))) {
                needed.clear();
            }
            if needed.take(chosen)? != Some(true) {
                return Ok(None);
            }
        }
        match transform {
            Some(transform) => needed.take(self.evaluate(transform)),
            None => Ok(self.locals.last().cloned()),
        }
    }
}
