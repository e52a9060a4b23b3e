//! Compares the limits of sizes, strings and numbers. Each function fails if the reader's are stricter than the writer's.

use super::{Result, Subschema, require};

pub(super) fn check_size(
    reader: Subschema<'_>,
    writer: Subschema<'_>,
    [min, max]: [&str; 2],
) -> Result<()> {
    let size = |schema: Subschema<'_>, keyword: &str, default| {
        schema.value[keyword].as_f64().unwrap_or(default)
    };
    require(
        size(reader, min, 0.0) <= size(writer, min, 0.0),
        format_args!("{min} is stricter"),
    )?;
    require(
        size(reader, max, f64::INFINITY) >= size(writer, max, f64::INFINITY),
        format_args!("{max} is stricter"),
    )
}

pub(super) fn check_string(reader: Subschema<'_>, writer: Subschema<'_>) -> Result<()> {
    check_size(reader, writer, ["minLength", "maxLength"])?;
    require(
        reader
            .value
            .get("pattern")
            .is_none_or(|pattern| *pattern == writer.value["pattern"]),
        "cannot judge a new or changed pattern",
    )
}

pub(super) fn check_number(reader: Subschema<'_>, writer: Subschema<'_>) -> Result<()> {
    for (keywords, sign) in [
        (["maximum", "exclusiveMaximum"], 1.0),
        (["minimum", "exclusiveMinimum"], -1.0),
    ] {
        require(
            writer.bound(keywords, sign) <= reader.bound(keywords, sign),
            format_args!("{} is stricter", keywords[0]),
        )?;
        for keyword in keywords {
            // Large integers that differ may be equal as floats.
            let [read, written] = [reader, writer].map(|schema| {
                schema.value[keyword]
                    .as_number()
                    .and_then(serde_json::Number::as_i128)
            });
            require(
                read.zip(written)
                    .is_none_or(|(read, written)| (read - written) * sign as i128 >= 0),
                format_args!("{keyword} is stricter"),
            )?;
        }
    }
    let [read, written] = [reader, writer].map(|schema| schema.value["multipleOf"].as_f64());
    require(
        read.is_none_or(|read| written.is_some_and(|written| (written / read).fract() == 0.0)),
        "multipleOf is stricter",
    )
}
