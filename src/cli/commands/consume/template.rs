//! The template of `consume --format`.

use chronik_protocol::records::Record;
use regex::Regex;

const FIELDS: &str = "{topic} {partition} {offset} {timestamp} {key} {value} {headers}";

pub(super) struct Template(Vec<Part>);

#[derive(PartialEq, Eq)]
enum Part {
    Text(String),
    /// Looks like a field, and is printed as it is.
    Unknown(String),
    Topic,
    Partition,
    Offset,
    Timestamp,
    Key,
    Value,
    Headers,
}

impl Part {
    fn of(placeholder: &str) -> Self {
        match placeholder {
            r"\t" => Self::Text("\t".into()),
            r"\n" => Self::Text("\n".into()),
            r"\\" => Self::Text("\\".into()),
            "%%" => Self::Text("%".into()),
            "{topic}" | "%t" => Self::Topic,
            "{partition}" | "%p" => Self::Partition,
            "{offset}" | "%o" => Self::Offset,
            "{timestamp}" | "%T" | "%d" => Self::Timestamp,
            "{key}" | "%k" => Self::Key,
            "{value}" | "%s" | "%v" => Self::Value,
            "{headers}" | "%h" => Self::Headers,
            unknown => Self::Unknown(unknown.into()),
        }
    }
}

impl Template {
    /// `%` begins a field of kcat or rpk only if `text` has no field in braces.
    pub(super) fn parse(text: &str) -> Self {
        let with_braces = Self::split(text, r"\{[a-z]+\}|\\[tn\\]");
        if with_braces.has_field() || !text.contains('%') {
            return with_braces;
        }
        let mut with_percent = Self::split(text, r"%[a-zA-Z%]|\{[a-z]+\}|\\[tn\\]");
        // Those tools need a newline in the template. Here every record gets one.
        with_percent
            .0
            .pop_if(|last| *last == Part::Text("\n".into()));
        with_percent
    }

    fn split(text: &str, placeholder: &str) -> Self {
        let placeholder = Regex::new(placeholder).expect("the expression is valid");
        let mut parts = Vec::new();
        let mut rest = 0;
        for found in placeholder.find_iter(text) {
            parts.push(Part::Text(text[rest..found.start()].into()));
            parts.push(Part::of(found.as_str()));
            rest = found.end();
        }
        if rest < text.len() {
            parts.push(Part::Text(text[rest..].into()));
        }
        Self(parts)
    }

    fn has_field(&self) -> bool {
        self.0
            .iter()
            .any(|part| !matches!(part, Part::Text(_) | Part::Unknown(_)))
    }

    /// Names a likely mistake. It is no error, because any text is a valid template.
    pub(super) fn warning(&self) -> Option<String> {
        let unknown = self.0.iter().find_map(|part| match part {
            Part::Unknown(name) => Some(format!("{name} is not a field")),
            _ => None,
        });
        let mistake =
            unknown.or_else(|| (!self.has_field()).then(|| "the template has no field".into()))?;
        Some(format!("{mistake}; --format takes json, or {FIELDS}"))
    }

    /// Appends the text for one record, without a final newline.
    pub(super) fn fill(&self, out: &mut Vec<u8>, topic: &str, partition: u32, record: &Record) {
        for part in &self.0 {
            match part {
                Part::Text(text) | Part::Unknown(text) => out.extend(text.as_bytes()),
                Part::Topic => out.extend(topic.as_bytes()),
                Part::Partition => out.extend(partition.to_string().bytes()),
                Part::Offset => out.extend(record.offset.to_string().bytes()),
                Part::Timestamp => out.extend(record.timestamp.to_string().bytes()),
                Part::Key => out.extend(record.key.as_deref().unwrap_or_default()),
                Part::Value => out.extend(record.value.as_deref().unwrap_or_default()),
                Part::Headers => out.extend(headers(record)),
            }
        }
    }
}

/// `a=1,b=2`, as in kcat.
fn headers(record: &Record) -> Vec<u8> {
    record
        .headers
        .iter()
        .map(|(key, value)| [&key[..], value.as_deref().unwrap_or_default()].join(&b'='))
        .collect::<Vec<_>>()
        .join(&b',')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filled(template: &str) -> String {
        let record = Record {
            offset: 7,
            timestamp: 1000,
            key: Some("k".into()),
            value: Some("v{key}".into()),
            headers: vec![("a".into(), Some("1".into())), ("b".into(), None)],
        };
        let mut out = Vec::new();
        Template::parse(template).fill(&mut out, "t", 2, &record);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn the_output_format_does_not_expand_placeholders_inside_a_record_value() {
        assert_eq!(filled("{value}"), "v{key}");
        assert_eq!(
            filled("{topic}/{partition}@{offset}\\t{key} {timestamp}"),
            "t/2@7\tk 1000"
        );
    }

    #[test]
    fn an_unknown_placeholder_in_the_output_format_is_printed_unchanged() {
        assert_eq!(
            filled("{\"v\": \"{value}\"} {x} \\q {"),
            "{\"v\": \"v{key}\"} {x} \\q {"
        );
    }

    #[test]
    fn percent_fields_apply_only_without_fields_in_braces() {
        assert_eq!(filled(r"%t/%p@%o %k %h 5%%\n"), "t/2@7 k a=1,b= 5%");
        assert_eq!(filled(r"{key} %k %%\n"), "k %k %%\n");
    }

    #[test]
    fn a_template_with_an_unknown_field_or_without_any_gets_a_warning() {
        for text in ["{key} {vlaue}", "%k %z", "%v{hex}", "yaml"] {
            assert!(Template::parse(text).warning().is_some(), "{text}");
        }
        for text in [r#"{"v": {value}}"#, "%k %v", "{key} %z"] {
            assert_eq!(Template::parse(text).warning(), None);
        }
    }
}
