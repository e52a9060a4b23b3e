//! Properties of generated schemas. A failure prints its seed; put that into [`SEEDS`] to repeat only that case.

use std::ops::Range;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;

const SEEDS: Range<u64> = 0..100;
/// The text of all descriptions and comments.
pub(super) const DESCRIPTION: &str = "first description";

/// A type, and values as JSON with single quotes.
#[derive(Clone, Default)]
pub(super) struct Example {
    pub schema: String,
    pub input: String,
    /// What `consume` prints for the input.
    pub printed: String,
    /// The type cannot hold these without a change of their meaning.
    pub refused: Vec<String>,
}

impl Example {
    /// Reads `schema | input | printed | refused...`.
    pub(super) fn from_row(row: &str) -> Self {
        let mut cells = row.split(" | ").map(str::to_owned);
        Self {
            schema: cells.next().unwrap(),
            input: cells.next().unwrap(),
            printed: cells.next().unwrap(),
            refused: cells.collect(),
        }
    }

    /// Puts the schema and the values in place of `%` in these patterns.
    pub(super) fn within(&self, schema: &str, value: &str) -> Self {
        Self {
            schema: schema.replace('%', &self.schema),
            input: value.replace('%', &self.input),
            printed: value.replace('%', &self.printed),
            refused: self
                .refused
                .iter()
                .map(|wrong| value.replace('%', wrong))
                .collect(),
        }
    }

    /// Joins the members of an object. A refused value has one wrong member, or one member twice.
    pub(super) fn join(members: &[Self], separator: &str) -> Self {
        let column = |cell: fn(&Self) -> &str| members.iter().map(cell).collect::<Vec<_>>();
        let inputs = column(|member| &member.input);
        let mut refused = vec![format!("{},{}", inputs[0], inputs.join(","))];
        for (index, member) in members.iter().enumerate() {
            for wrong in &member.refused {
                let mut changed = inputs.clone();
                changed[index] = wrong;
                refused.push(changed.join(","));
            }
        }
        Self {
            schema: column(|member| &member.schema).join(separator),
            input: inputs.join(","),
            printed: column(|member| &member.printed).join(","),
            refused,
        }
    }
}

pub(super) struct Dice(StdRng);

impl Dice {
    pub(super) fn below(&mut self, end: usize) -> usize {
        self.0.random_range(0..end)
    }

    pub(super) fn pick<'a>(&mut self, choices: &[&'a str]) -> &'a str {
        choices[self.below(choices.len())]
    }

    pub(super) fn name(&mut self) -> String {
        format!("N{}", self.0.random::<u32>())
    }

    /// Without zeros.
    pub(super) fn digits(&mut self, count: usize) -> String {
        (0..count).map(|_| self.0.random_range('1'..='9')).collect()
    }
}

/// Reports the first failure of each format.
fn for_all(property: impl Fn(Format, &Schema, &Example) -> Result<()>) {
    let failures = [Avro, Json, Protobuf].into_iter().filter_map(|format| {
        SEEDS.into_iter().find_map(|seed| {
            let example = generators::example(format, &mut Dice(StdRng::seed_from_u64(seed)));
            let result = parse(format, &example.schema)
                .and_then(|schema| property(format, &schema, &example));
            Some(format!(
                "{format:?}, seed {seed}: {}\n{}",
                result.err()?,
                example.schema
            ))
        })
    });
    let report = failures.collect::<Vec<_>>().join("\n\n");
    assert!(report.is_empty(), "{report}");
}

#[test]
fn a_schema_is_compatible_with_itself_and_with_another_description() {
    for_all(|format, schema, example| {
        [DESCRIPTION, "another text"]
            .iter()
            .try_for_each(|description| {
                Compatibility::Full.check(
                    &parse(format, &example.schema.replace(DESCRIPTION, description))?,
                    schema,
                )
            })
    });
}

#[test]
fn the_returned_text_finds_its_schema() {
    for_all(|format, schema, example| {
        let text = example.schema.replace('\'', "\"");
        for sent in schema.serialized().iter().chain([&text]) {
            for normalization in [Normalization::Off, Normalization::On] {
                let registered = parse(format, sent)?;
                let returned = registered.stored_text(sent, normalization);
                let found = parse(format, &returned)?.fingerprint(&returned, normalization);
                require(
                    found == registered.fingerprint(sent, normalization)
                        && found == schema.fingerprint(&text, normalization),
                    format_args!("not found by {returned}"),
                )?;
            }
        }
        Ok(())
    });
}

#[test]
fn a_record_is_printed_with_its_meaning_and_can_be_produced_again() {
    for_all(|_, schema, example| {
        let expected = parse_json(&example.printed.replace('\'', "\""))?;
        [&example.input, &example.printed]
            .iter()
            .try_for_each(|input| {
                let printed = round_trip(schema, input)?;
                require(
                    parse_json(&printed)? == expected,
                    format_args!("{input} is printed as {printed}"),
                )
            })
    });
}

#[test]
fn input_that_would_change_its_meaning_is_refused() {
    for_all(|_, schema, example| {
        let truncated = example.input[..example.input.len() - 1].to_owned();
        example
            .refused
            .iter()
            .chain([&truncated])
            .try_for_each(|input| {
                require(
                    schema
                        .encode(1, input.replace('\'', "\"").as_bytes())
                        .is_err(),
                    format_args!("{input} is accepted"),
                )
            })
    });
}

#[test]
fn a_damaged_record_causes_no_panic() {
    for_all(|_, schema, example| {
        let data = schema
            .encode(1, example.input.replace('\'', "\"").as_bytes())?
            .split_off(5);
        for index in (0..data.len()).step_by(1 + data.len() / 10) {
            let mut damaged = data.clone();
            damaged[index] ^= 0xf1;
            schema.decode(&damaged).ok();
            schema.decode(&data[..index]).ok();
        }
        Ok(())
    });
}
