//! Parses filters and paths.

use super::ScimError;
use super::filter::{Filter, Operator, Path};
use super::schema::SCHEMAS;

const TEXT_BYTES_MAX: usize = 4096;
/// Parentheses and brackets inside each other.
const DEPTH_MAX: usize = 8;

pub fn parse_filter(text: &str) -> Result<Filter, ScimError> {
    parse(text, Parser::alternatives).map_err(|expected| {
        ScimError::invalid_filter(format!("invalid filter: expected {expected}"))
    })
}

pub fn parse_path(text: &str) -> Result<Path, ScimError> {
    parse(text, Parser::path)
        .map_err(|expected| ScimError::invalid_path(format!("invalid path: expected {expected}")))
}

/// The error says what was expected.
type Parsed<T> = Result<T, &'static str>;

fn parse<'a, T>(text: &'a str, rule: fn(&mut Parser<'a>) -> Parsed<T>) -> Parsed<T> {
    if text.len() > TEXT_BYTES_MAX {
        return Err("at most 4096 bytes");
    }
    let mut parser = Parser { rest: text, depth: 0 };
    let parsed = rule(&mut parser)?;
    if parser.rest.trim().is_empty() { Ok(parsed) } else { Err("its end") }
}

#[derive(Clone, Copy)]
struct Parser<'a> {
    rest: &'a str,
    depth: usize,
}

impl<'a> Parser<'a> {
    fn alternatives(&mut self) -> Parsed<Filter> {
        self.joined("or", Parser::conjunction, Filter::Any)
    }

    fn conjunction(&mut self) -> Parsed<Filter> {
        self.joined("and", Parser::condition, Filter::All)
    }

    fn joined(
        &mut self,
        keyword: &str,
        operand: fn(&mut Self) -> Parsed<Filter>,
        join: fn(Vec<Filter>) -> Filter,
    ) -> Parsed<Filter> {
        let mut operands = vec![operand(self)?];
        while self.take_keyword(keyword) {
            operands.push(operand(self)?);
        }
        Ok(if operands.len() == 1 { operands.remove(0) } else { join(operands) })
    }

    fn condition(&mut self) -> Parsed<Filter> {
        if self.take_keyword("not") {
            if !self.take_sign('(') {
                return Err("a parenthesis after not");
            }
            return Ok(Filter::Not(Box::new(self.nested(')')?)));
        }
        if self.take_sign('(') {
            return self.nested(')');
        }

        let path = self.path()?;
        let is_complete = path.filter.is_some() && path.part.is_none();
        if is_complete || self.take_keyword("pr") {
            return Ok(Filter::Present(path));
        }
        if self.take_keyword("ne") {
            return Ok(Filter::Not(Box::new(Filter::Compare(
                path,
                Operator::Equal,
                self.value()?,
            ))));
        }
        Ok(Filter::Compare(path, self.operator()?, self.value()?))
    }

    fn nested(&mut self, end: char) -> Parsed<Filter> {
        if self.depth == DEPTH_MAX {
            return Err("at most 8 levels");
        }
        self.depth += 1;
        let filter = self.alternatives()?;
        self.depth -= 1;
        if self.take_sign(end) { Ok(filter) } else { Err("a closing parenthesis or bracket") }
    }

    fn path(&mut self) -> Parsed<Path> {
        let name = without_core_schema(self.word());
        if name.is_empty() {
            return Err("an attribute");
        }

        let mut path = Path { attribute: name.to_owned(), filter: None, part: None };
        if self.take_sign('[') {
            path.filter = Some(Box::new(self.nested(']')?));
            if self.take_sign('.') {
                path.part = Some(self.word().to_owned());
            }
        } else if !name.contains(':')
            && let Some((attribute, part)) = name.split_once('.')
        {
            attribute.clone_into(&mut path.attribute);
            path.part = Some(part.to_owned());
        }
        Ok(path)
    }

    fn operator(&mut self) -> Parsed<Operator> {
        Ok(match self.word().to_ascii_lowercase().as_str() {
            "eq" => Operator::Equal,
            "co" => Operator::Contains,
            "sw" => Operator::StartsWith,
            "ew" => Operator::EndsWith,
            "gt" => Operator::Greater,
            "ge" => Operator::GreaterOrEqual,
            "lt" => Operator::Less,
            "le" => Operator::LessOrEqual,
            _ => return Err("an operator such as eq"),
        })
    }

    /// A JSON string, or a word such as `true`.
    fn value(&mut self) -> Parsed<String> {
        let word = self.word();
        if !word.is_empty() {
            return Ok(word.to_owned());
        }

        let mut strings = serde_json::Deserializer::from_str(self.rest).into_iter::<String>();
        let text = strings.next().and_then(Result::ok).ok_or("a value in double quotes")?;
        self.rest = self.rest.get(strings.byte_offset()..).unwrap_or_default();
        Ok(text)
    }

    fn word(&mut self) -> &'a str {
        let text = self.rest.trim_start();
        let end = text.find(|c: char| c.is_whitespace() || "()[]\"'".contains(c));
        let (word, rest) = text.split_at(end.unwrap_or(text.len()));
        self.rest = rest;
        word
    }

    fn take_keyword(&mut self, keyword: &str) -> bool {
        let mut ahead = *self;
        let is_next = ahead.word().eq_ignore_ascii_case(keyword);
        if is_next {
            *self = ahead;
        }
        is_next
    }

    fn take_sign(&mut self, sign: char) -> bool {
        let Some(rest) = self.rest.trim_start().strip_prefix(sign) else { return false };
        self.rest = rest;
        true
    }
}

fn without_core_schema(name: &str) -> &str {
    match name.rsplit_once(':') {
        Some((urn, rest)) if SCHEMAS.iter().any(|it| it.urn.eq_ignore_ascii_case(urn)) => rest,
        _ => name,
    }
}
