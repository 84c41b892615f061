//! Parses the DSL of an OpenFGA model by the official grammar: line breaks and spaces are significant, `define` stands
//! on a line of its own, parentheses separate different operators, and directly related types (`[user]`) come first.

use super::model::{At, Condition, File, Model, Origin, Relation, Restriction, Subjects, TypeDefinition, Userset};
use super::text_cursor::{TextCursor, without_comments};
use crate::caveat::{Dialect, ParameterType};
use crate::model::limits;
use crate::schema::SchemaError;
use crate::schema::caveat_text::{self, Extent};

#[derive(Debug)]
pub(super) struct Parsed {
    pub(super) header: Header,
    pub(super) types: Vec<ParsedType>,
    pub(super) conditions: Vec<Condition>,
}

#[derive(Debug)]
pub(super) enum Header {
    /// `model`, with the version of the language.
    Model(At<String>),
    /// `module`, with its name.
    Module(At<String>),
}

#[derive(Debug)]
pub(super) struct ParsedType {
    pub(super) definition: TypeDefinition,
    /// `extend type`: more relations for a type of another module.
    pub(super) extends: bool,
}

/// Reads a text that is a whole model.
pub(super) fn read(text: &str) -> Result<Model, SchemaError> {
    let Parsed { header, types, conditions } = parse(text, 0)?;
    let schema_version = match header {
        Header::Model(version) => version,
        Header::Module(name) => {
            let message = format!(
                "this is the module `{}`, which is only a part of a model; the file `fga.mod` lists the modules of a \
                 model",
                name.value
            );
            return Err(SchemaError::parse(text, name.span.start, message));
        }
    };
    if let Some(extension) = types.iter().find(|it| it.extends) {
        let message = "only modules can extend a type: write the relations where the type is defined";
        return Err(SchemaError::parse(text, extension.definition.name.span.start, message));
    }
    let types = types.into_iter().map(|it| it.definition).collect();
    Ok(Model { files: vec![File { name: None, text: text.to_owned() }], schema_version, types, conditions })
}

/// Reads the text of file number `file`.
pub(super) fn parse(text: &str, file: usize) -> Result<Parsed, SchemaError> {
    let clean = without_comments(text);
    let mut reader = Reader { cursor: TextCursor::new(text, &clean, file), module: None };
    reader.cursor.space();
    let header = reader.header()?;
    let mut parsed = Parsed { header, types: Vec::new(), conditions: Vec::new() };
    loop {
        let ended = reader.cursor.line_end();
        reader.cursor.blanks();
        if reader.cursor.rest().is_empty() {
            return Ok(parsed);
        }
        if !ended {
            return Err(reader.cursor.unexpected("the end of the line"));
        }
        match reader.cursor.word() {
            "type" | "extend" if parsed.conditions.is_empty() => parsed.types.push(reader.type_definition()?),
            "type" | "extend" => {
                let message = "types must come before conditions: move this type up";
                return Err(reader.cursor.refuse(reader.cursor.at, message));
            }
            "condition" => parsed.conditions.push(reader.condition()?),
            "or" | "and" | "but" => return Err(reader.cursor.refuse(reader.cursor.at, ONE_LINE)),
            _ if parsed.conditions.is_empty() && parsed.types.last().is_some_and(ParsedType::has_relations) => {
                return Err(reader.cursor.unexpected("`define`, `type` or `condition`"));
            }
            _ => return Err(reader.cursor.unexpected("`type` or `condition`")),
        }
    }
}

/// Reads `A => B` from byte `start` to the end of `text`.
pub(super) fn parse_sides(text: &str, start: usize) -> Result<[Userset; 2], SchemaError> {
    let mut reader = Reader { cursor: TextCursor::new(text, text, 0), module: None };
    reader.cursor.at = start;
    let premise = reader.side()?;
    if !reader.cursor.rest().starts_with("=>") {
        return Err(reader.cursor.unexpected("`or`, `and`, `but not` or `=>`"));
    }
    reader.cursor.at += "=>".len();
    let conclusion = reader.side()?;
    if !reader.cursor.rest().is_empty() {
        return Err(reader.cursor.unexpected("`or`, `and`, `but not` or the end of the text"));
    }
    Ok([premise, conclusion])
}

impl ParsedType {
    fn has_relations(&self) -> bool {
        !self.definition.relations.is_empty()
    }
}

/// What is wrong with an operator that stands elsewhere.
const ONE_LINE: &str = "`or`, `and` and `but not` must be on one line with both operands, with spaces around them";

struct Reader<'t> {
    cursor: TextCursor<'t>,
    module: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operator {
    Or,
    And,
    ButNot,
}

/// A relation being read.
struct Definition {
    restrictions: Vec<At<Restriction>>,
    /// The number of open parentheses, plus one for the whole relation.
    depth: usize,
}

impl Reader<'_> {
    fn header(&mut self) -> Result<Header, SchemaError> {
        let cursor = &mut self.cursor;
        if cursor.take_word("module") {
            cursor.blank()?;
            let name = cursor.name("the module")?;
            self.module = Some(name.value.clone());
            return Ok(Header::Module(name));
        }
        if !cursor.take_word("model") {
            return Err(cursor.unexpected("`model` or `module`"));
        }
        if !cursor.line_end() {
            cursor.blanks();
            return Err(cursor.unexpected("the end of the line"));
        }
        cursor.expect_word("schema")?;
        cursor.blank()?;
        let start = cursor.at;
        let version = cursor.rest().split([' ', '\t', '\r', '\n']).next().unwrap_or_default();
        let is_version = version.split_once('.').is_some_and(|(major, minor)| {
            [major, minor].iter().all(|part| !part.is_empty() && part.bytes().all(|b| b.is_ascii_digit()))
        });
        if !is_version {
            return Err(cursor.unexpected("a version of the language, such as 1.1"));
        }
        cursor.at += version.len();
        Ok(Header::Model(At { value: version.to_owned(), span: cursor.since(start) }))
    }

    fn type_definition(&mut self) -> Result<ParsedType, SchemaError> {
        let extends = self.cursor.take_word("extend");
        if extends {
            self.cursor.blank()?;
        }
        self.cursor.expect_word("type")?;
        self.cursor.blank()?;
        let name = self.cursor.name("the type")?;
        let mut relations = Vec::new();
        if self.next_line("relations") {
            self.cursor.expect_word("relations")?;
            while self.next_line("define") {
                relations.push(self.relation(extends)?);
            }
            if relations.is_empty() {
                self.cursor.space();
                return Err(self.cursor.unexpected("`define`"));
            }
        }
        let origin = Origin { module: self.module.clone(), file: None };
        Ok(ParsedType { definition: TypeDefinition { name, relations, origin }, extends })
    }

    /// Goes to the next line, if that one begins with `word`.
    fn next_line(&mut self, word: &str) -> bool {
        let before = self.cursor.at;
        let is_next = self.cursor.line_end() && self.cursor.word() == word;
        if !is_next {
            self.cursor.at = before;
        }
        is_next
    }

    /// `define name: …`.
    fn relation(&mut self, extends: bool) -> Result<Relation, SchemaError> {
        self.cursor.expect_word("define")?;
        self.cursor.blank()?;
        let name = self.cursor.name("the relation")?;
        self.cursor.blanks();
        self.cursor.expect(':')?;
        self.cursor.blanks();
        let mut definition = Definition { restrictions: Vec::new(), depth: 0 };
        let userset = self.operation(&mut definition, true)?;
        self.end_of_relation()?;
        // A relation has a module of its own only if it extends a type of another module.
        let module = self.module.clone().filter(|_| extends);
        let origin = Origin { module, file: None };
        Ok(Relation { name, userset, restrictions: definition.restrictions, origin })
    }

    /// One side of an implication, with the space around it.
    fn side(&mut self) -> Result<Userset, SchemaError> {
        self.cursor.space();
        if self.cursor.rest().starts_with('[') {
            return Err(self.cursor.unexpected("the name of a relation"));
        }
        let side = self.operation(&mut Definition { restrictions: Vec::new(), depth: 0 }, false)?;
        self.cursor.space();
        Ok(side)
    }

    /// Refuses what follows a relation on its line.
    fn end_of_relation(&mut self) -> Result<(), SchemaError> {
        let before = self.cursor.at;
        self.cursor.blanks();
        if self.cursor.rest().is_empty() || self.cursor.rest().starts_with(['\r', '\n']) {
            self.cursor.at = before;
            return Ok(());
        }
        Err(match self.cursor.word() {
            "or" | "and" | "but" => self.cursor.refuse(self.cursor.at, ONE_LINE),
            _ => self.cursor.unexpected("`or`, `and`, `but not` or the end of the line"),
        })
    }

    /// Reads operands with one kind of operator between them. Only the first operand can be types in brackets, and only
    /// if `direct` is set.
    fn operation(&mut self, definition: &mut Definition, direct: bool) -> Result<Userset, SchemaError> {
        let start = self.cursor.at;
        definition.depth += 1;
        if definition.depth > limits::REWRITE_DEPTH {
            let message = format!("the relation is nested more than {} levels deep", limits::REWRITE_DEPTH);
            return Err(self.cursor.refuse(start, message));
        }
        let mut operands = vec![self.operand(definition, direct)?];
        let mut found: Option<Operator> = None;
        while let Some((operator, at)) = self.operator() {
            match found {
                None => found = Some(operator),
                Some(Operator::ButNot) => {
                    let message = "`but not` has only two operands: put parentheses around the first two";
                    return Err(self.cursor.refuse(at, message));
                }
                Some(first) if first != operator => {
                    let message = "different operators cannot be mixed: put parentheses around one of them";
                    return Err(self.cursor.refuse(at, message));
                }
                Some(_) => {}
            }
            operands.push(self.operand(definition, false)?);
        }
        definition.depth -= 1;
        let span = self.cursor.since(start);
        Ok(match found {
            Some(Operator::Or) => Userset::Union(operands, span),
            Some(Operator::And) => Userset::Intersection(operands, span),
            Some(Operator::ButNot) => {
                let removed = operands.pop().expect("an operator is followed by an operand");
                let base = operands.pop().expect("the first operand came before the operator");
                Userset::Difference(Box::new(base), Box::new(removed))
            }
            None => operands.pop().expect("there is a first operand"),
        })
    }

    /// Takes the next operator, which must be between blanks. Returns it with its offset.
    fn operator(&mut self) -> Option<(Operator, usize)> {
        let before = self.cursor.at;
        let blank = self.cursor.blanks();
        let at = self.cursor.at;
        let known = [("or", Operator::Or), ("and", Operator::And), ("but not", Operator::ButNot)];
        let next = known.into_iter().find(|(text, _)| self.cursor.rest().starts_with(text)).filter(|_| blank);
        if let Some((text, operator)) = next {
            self.cursor.at += text.len();
            if self.cursor.blanks() {
                return Some((operator, at));
            }
        }
        self.cursor.at = before;
        None
    }

    fn operand(&mut self, definition: &mut Definition, direct: bool) -> Result<Userset, SchemaError> {
        let start = self.cursor.at;
        if self.cursor.take('(') {
            self.cursor.blanks();
            let inner = self.operation(definition, direct)?;
            self.cursor.blanks();
            self.cursor.expect(')')?;
            return Ok(inner);
        }
        if self.cursor.rest().starts_with('[') {
            if !direct {
                let message = "direct types must come first, and only once: move them to the beginning";
                return Err(self.cursor.refuse(start, message));
            }
            self.restrictions(&mut definition.restrictions)?;
            return Ok(Userset::This(self.cursor.since(start)));
        }
        let target = self.cursor.name("a relation, or types in brackets")?;
        let before = self.cursor.at;
        if self.cursor.blanks() && self.cursor.take_word("from") {
            self.cursor.blank()?;
            let tupleset = self.cursor.name("the relation that leads there")?;
            return Ok(Userset::From { target, tupleset });
        }
        self.cursor.at = before;
        Ok(Userset::Computed(target))
    }

    /// `[type, type:*, type#relation with condition]`.
    fn restrictions(&mut self, found: &mut Vec<At<Restriction>>) -> Result<(), SchemaError> {
        self.cursor.expect('[')?;
        loop {
            self.cursor.space();
            let start = self.cursor.at;
            let subject_type = self.cursor.name("a type")?.value;
            let subjects = if self.cursor.take(':') {
                self.cursor.expect('*')?;
                Subjects::Everyone
            } else if self.cursor.take('#') {
                Subjects::Userset(self.cursor.name("a relation")?.value)
            } else {
                Subjects::Objects
            };
            let end = self.cursor.at;
            let condition = if self.cursor.blanks() && self.cursor.take_word("with") {
                self.cursor.blank()?;
                Some(self.cursor.name("the condition")?.value)
            } else {
                self.cursor.at = end;
                None
            };
            let value = Restriction { subject_type, subjects, condition };
            found.push(At { value, span: self.cursor.since(start) });
            self.cursor.space();
            if !self.cursor.take(',') {
                return self.cursor.expect(']');
            }
        }
    }

    /// `condition name(parameter: type, …) { expression }`.
    fn condition(&mut self) -> Result<Condition, SchemaError> {
        self.cursor.expect_word("condition")?;
        self.cursor.blank()?;
        let key = self.cursor.name("the condition")?;
        self.cursor.blanks();
        self.cursor.expect('(')?;
        let mut parameters = Vec::new();
        loop {
            self.cursor.space();
            parameters.push(self.parameter()?);
            self.cursor.space();
            if !self.cursor.take(',') {
                break;
            }
        }
        self.cursor.expect(')')?;
        self.cursor.blanks();
        self.cursor.expect('{')?;
        let begin = self.cursor.at;
        let Extent { expression, close } = caveat_text::extent(self.cursor.rest()).map_err(|fault| {
            let at = begin + fault.offset;
            let mut message = fault.message(Dialect::Openfga);
            if self.cursor.has_comment_after(at) {
                message.push_str("; a comment begins at ` #`, even between quotes");
            }
            self.cursor.refuse(at, message)
        })?;
        if expression.is_empty() {
            return Err(self.cursor.refuse(begin, "expected the expression of the condition"));
        }
        let value = caveat_text::without_comments(&self.cursor.rest()[expression.clone()]);
        self.cursor.at = begin + expression.end;
        let span = self.cursor.since(begin + expression.start);
        self.cursor.at = begin + close + 1;
        let name = key.value.clone();
        let origin = Origin { module: self.module.clone(), file: None };
        Ok(Condition { key, name, parameters, expression: At { value, span }, origin })
    }

    /// `name: type`.
    fn parameter(&mut self) -> Result<(At<String>, ParameterType), SchemaError> {
        let name = self.cursor.name("a parameter")?;
        self.cursor.blanks();
        self.cursor.expect(':')?;
        self.cursor.blanks();
        let start = self.cursor.at;
        let rest = self.cursor.rest();
        let text = &rest[..rest.find([',', ')', '\n']).unwrap_or(rest.len())];
        let of = ParameterType::parse(text).ok().filter(|_| !text.contains("bytes")).ok_or_else(|| {
            let text: String = text.trim_end().chars().take(80).collect();
            let known = "bool, string, int, uint, double, duration, timestamp, ipaddress, any, list<…> and map<…>";
            self.cursor.refuse(start, format!("{text:?} is not a parameter type; use {known}"))
        })?;
        self.cursor.at += text.len();
        Ok((name, of))
    }
}
