//! Hand-written JSON: comments and trailing commas are allowed. Duplicate keys are rejected, because one
//! value would be silently lost.

use jsonc_parser::ast;
use jsonc_parser::common::Ranged;
use jsonc_parser::{CollectOptions, ParseOptions};
use serde::de::{Error as _, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::{Map, Value};
use std::collections::HashMap;
use std::fmt;

/// Allows only comments and trailing commas, since other programs may need to read the same file.
const OPTIONS: ParseOptions = ParseOptions {
    allow_comments: true,
    allow_trailing_commas: true,
    allow_loose_object_property_names: false,
    allow_missing_commas: false,
    allow_single_quoted_strings: false,
    allow_hexadecimal_numbers: false,
    allow_unary_plus_numbers: false,
    allow_bare_decimal_point_numbers: false,
    allow_non_finite_numbers: false,
    allow_extended_string_escapes: false,
};

/// What is wrong with a text, and where.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyntaxError {
    /// 1-based.
    pub line: usize,
    /// 1-based.
    pub column: usize,
    /// A sentence fragment. It never quotes a value.
    pub why: String,
}

/// Reads one value.
pub fn parse(text: &str) -> Result<Value, SyntaxError> {
    let text = text.trim_start_matches('\u{feff}');
    let parsed = jsonc_parser::parse_to_ast(text, &CollectOptions::default(), &OPTIONS).map_err(|error| {
        SyntaxError {
            line: error.line_display(),
            column: error.column_display(),
            why: lower(&error.kind().to_string()),
        }
    })?;
    match parsed.value {
        Some(value) => convert(text, value),
        None => Err(SyntaxError { line: 1, column: 1, why: "it is empty".into() }),
    }
}

/// Lowercases the first letter of the parser's message.
fn lower(words: &str) -> String {
    let mut letters = words.chars();
    letters.next().map_or_else(String::new, |first| first.to_lowercase().chain(letters).collect())
}

fn convert(text: &str, value: ast::Value<'_>) -> Result<Value, SyntaxError> {
    Ok(match value {
        ast::Value::NullKeyword(_) => Value::Null,
        ast::Value::BooleanLit(it) => Value::Bool(it.value),
        ast::Value::StringLit(it) => Value::String(it.value.into_owned()),
        ast::Value::NumberLit(it) => {
            let bad = |_| fault(text, it.range.start, "a number that is out of range".into());
            serde_json::from_str(it.value).map_err(bad)?
        }
        ast::Value::Array(it) => {
            Value::Array(it.elements.into_iter().map(|value| convert(text, value)).collect::<Result<_, _>>()?)
        }
        ast::Value::Object(it) => {
            let (mut map, mut seen) = (Map::new(), HashMap::new());
            for entry in it.properties {
                let (at, name) = (entry.start(), entry.name.into_string());
                if let Some(first) = seen.insert(name.clone(), at) {
                    let first = fault(text, first, String::new()).line;
                    return Err(fault(
                        text,
                        at,
                        format!("the key \"{name}\" already appears in line {first}: remove one of them"),
                    ));
                }
                map.insert(name, convert(text, entry.value)?);
            }
            Value::Object(map)
        }
    })
}

fn fault(text: &str, at: usize, why: String) -> SyntaxError {
    let before = &text[..at];
    let line_start = before.rfind('\n').map_or(0, |end| end + 1);
    SyntaxError {
        line: before.matches('\n').count() + 1,
        column: before[line_start..].chars().count() + 1,
        why,
    }
}

/// One entry of a long list: a strict JSON object without duplicate top-level keys.
#[derive(Debug)]
pub struct ListObject(pub Map<String, Value>);

impl<'de> Deserialize<'de> for ListObject {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Keys;
        impl<'de> Visitor<'de> for Keys {
            type Value = ListObject;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a JSON object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<ListObject, A::Error> {
                let mut map = Map::new();
                while let Some((key, value)) = access.next_entry::<String, Value>()? {
                    if map.contains_key(&key) {
                        return Err(A::Error::custom(format!("the key \"{key}\" appears twice")));
                    }
                    map.insert(key, value);
                }
                Ok(ListObject(map))
            }
        }
        deserializer.deserialize_map(Keys)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn comments_and_last_commas_are_read_over() {
        let text = "// made by hand\n{\n  \"a\": [1, 2.5, -3,], /* why\n not */ \"b\": {\"c\": \"// no comment\",},\r\n}\n";
        assert_eq!(parse(text), Ok(json!({"a": [1, 2.5, -3], "b": {"c": "// no comment"}})));
        assert_eq!(parse("{\"big\": 18446744073709551615}"), Ok(json!({"big": u64::MAX})));
    }

    #[test]
    fn a_key_that_stands_twice_is_refused_with_both_places() {
        let fault = parse("{\n  \"a\": 1,\n  \"b\": {\"a\": 2},\n  \"a\": 3\n}").expect_err("twice");
        assert_eq!((fault.line, fault.column), (4, 3));
        assert!(fault.why.contains("\"a\" already appears in line 2"), "{}", fault.why);
        let error = serde_json::from_str::<ListObject>("{\"cid\": 1, \"cid\": 2}").expect_err("twice");
        assert!(error.to_string().contains("\"cid\" appears twice"), "{error}");
        assert_eq!(serde_json::from_str::<ListObject>("{\"a\": {\"b\": 1}}").expect("an object").0.len(), 1);
    }

    #[test]
    fn what_is_no_json_is_told_by_its_place() {
        for (text, line, column) in
            [("{\n  \"a\" 1}", 2, 7), ("", 1, 1), ("{'a': 1}", 1, 2), ("[1 2]", 1, 3), ("{a: 1}", 1, 2)]
        {
            let fault = parse(text).expect_err(text);
            assert_eq!((fault.line, fault.column), (line, column), "{text}: {}", fault.why);
        }
        // Deep nesting must give an error, not overflow the stack.
        parse(&"[".repeat(100_000)).expect_err("too deep");
    }
}
