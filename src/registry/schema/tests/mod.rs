mod decoded_size;
mod generators;
mod properties;

use super::Format::{Avro, Json, Protobuf};
use super::*;

fn parse(format: Format, text: &str) -> Result<Schema> {
    Bundle {
        format,
        text: text.replace('\'', "\""),
        imports: indexmap::IndexMap::new(),
    }
    .parse()
}

fn round_trip(schema: &Schema, input: &str) -> Result<String> {
    schema.decode(&schema.encode(1, input.replace('\'', "\"").as_bytes())?[5..])
}

fn record(fields: &str) -> String {
    format!("{{'type':'record','name':'R','namespace':'n','fields':[{fields}]}}")
}

fn message(fields: &str) -> String {
    format!("syntax='proto3'; message M {{ {fields} }}")
}

/// `wide` reads `narrow`, and the reverse fails with `reason`.
#[track_caller]
fn assert_wider(format: Format, wide: &str, narrow: &str, reason: &str) {
    let [wide, narrow] = [wide, narrow].map(|text| parse(format, text).unwrap());
    assert_eq!(Compatibility::Backward.check(&wide, &narrow), Ok(()));
    let refusal = Compatibility::Forward.check(&wide, &narrow).unwrap_err();
    assert!(refusal.0.contains(reason), "{refusal}");
}

#[test]
fn avro_compatibility_follows_schema_resolution() {
    assert_wider(Avro, "'long'", "'int'", "long cannot be read as int");
    assert_wider(Avro, "['null','int']", "'int'", "null cannot");
    assert_wider(
        Avro,
        &record(""),
        &record("{'name':'a','type':'int'}"),
        "no default",
    );
    let suit = |symbols| format!("{{'type':'enum','name':'E','symbols':[{symbols}]}}");
    assert_wider(Avro, &suit("'A','B'"), &suit("'A'"), "symbol B");
    let list = |kind| {
        record(&format!(
            "{{'name':'next','type':['null','R']}},{{'name':'a','type':'{kind}'}}"
        ))
    };
    assert_wider(Avro, &list("double"), &list("float"), "a: double");
}

#[test]
fn protobuf_compatibility_compares_fields_by_number() {
    assert_wider(
        Protobuf,
        &message("message N {} int64 b = 1; M next = 2;"),
        &message("int32 a = 1; M next = 2;"),
        "M.N is missing",
    );
    let both = "int32 a = 1; int32 b = 2;";
    let choice = message(&format!("oneof o {{ {both} }}"));
    assert_wider(Protobuf, &message(both), &choice, "written together");
    assert_wider(
        Protobuf,
        &choice,
        &message("oneof o { int32 a = 1; }"),
        "field b",
    );
    let [text, number] =
        ["string a = 1;", "int32 a = 1;"].map(|field| parse(Protobuf, &message(field)).unwrap());
    assert!(text.check_reads(&number).is_err());
}

#[test]
fn json_schemas_are_compared_by_the_rules_of_confluent() {
    for row in [
        "{'type':'number'} | {'type':'integer'} | type number",
        "{'type':'object'} | {'properties':{'a':{'type':'string'}}} | content model is open",
        "{'maximum':4} | {'maximum':3} | maximum",
        "{'multipleOf':0.1} | {'multipleOf':0.3} | multipleOf",
        "{'enum':[1,2]} | {'enum':[1]} | fewer values",
        "{'anyOf':[{'type':'null'},{'type':'string'}]} | {'type':['null','string'],'minLength':1} | minLength",
        "{'anyOf':[{'minimum':1},{'maximum':3}]} | {'oneOf':[{'minimum':1},{'maximum':3}]} | as oneOf",
        "{'anyOf':[{},{'type':'null'}]} | {'anyOf':[{'type':'null'},{'type':'string'}]} | any value",
        "{'properties':{'a':{'$ref':'#'}}} | {'properties':{'a':{'$ref':'#'}},'required':['a']} | required",
        "{} | {'if':{'const':1},'then':false} | as if",
    ] {
        let cells: Vec<_> = row.split(" | ").collect();
        assert_wider(Json, cells[0], cells[1], cells[2]);
    }
}

#[test]
fn json_is_encoded_in_the_wire_format_and_a_misspelled_field_is_refused() {
    for (format, text, data) in [
        (
            Avro,
            record("{'name':'id','type':['null','int'],'default':null}"),
            &[2, 14][..],
        ),
        (Protobuf, message("int32 id = 1;"), &[0, 8, 7]),
        (
            Json,
            "{'type':'object','required':['id']}".to_owned(),
            br#"{"id":7}"#,
        ),
    ] {
        let schema = parse(format, &text).unwrap();
        assert_eq!(
            split_id(&schema.encode(5, br#"{"id":7}"#).unwrap()),
            Some((5, data))
        );
        assert_eq!(schema.decode(data).unwrap(), r#"{"id":7}"#);
        assert!(schema.encode(5, br#"{"di":7}"#).is_err());
    }
}

#[test]
fn a_protobuf_schema_has_the_same_fingerprint_as_text_as_descriptor_and_printed_again() {
    let text = message(
        "map<string, M> by_name = 3; oneof o { int32 a = 1; E e = 2; } optional string s = 4 [deprecated = true]; enum E { Z = 0; } reserved 9;",
    ) + "option optimize_for = SPEED;";
    let serialized = parse(Protobuf, &text).unwrap().serialized().unwrap();
    let printed = parse(Protobuf, &serialized)
        .unwrap()
        .stored_text(&serialized, Normalization::Off);
    let [first, second, third] = [&text, &serialized, &printed].map(|text| {
        parse(Protobuf, text)
            .unwrap()
            .fingerprint(text, Normalization::Off)
    });
    assert!(first == second && second == third, "{printed}");
}

#[test]
fn malformed_huge_and_deep_schemas_and_outside_references_are_refused() {
    let long = "a".repeat(100_000);
    let many = ["{}"; 1000].join(",");
    for (format, text, reason) in [
        (Avro, "{".to_owned(), "EOF"),
        (
            Protobuf,
            format!("option (o){} = 1;", ".a".repeat(100_000)),
            "nested",
        ),
        (
            Protobuf,
            format!("package a{};", ".a".repeat(10_000)),
            "nested",
        ),
        (
            Protobuf,
            format!("package {long}; {}", "message M {}".repeat(1000)),
            "too long",
        ),
        (
            Avro,
            format!("{{'namespace':'{long}','fields':[{many}]}}"),
            "too long",
        ),
        (
            Json,
            format!("{{'properties':{{'{long}':{{'anyOf':[{many}]}}}}}}"),
            "too long",
        ),
        (Avro, " ".repeat(MAX_SCHEMA_BYTES + 1), "exceeds"),
        (Protobuf, "message M { /* } */".repeat(10_000), "nested"),
        (
            Protobuf,
            "import 'proto/peer.proto';".to_owned(),
            "not found",
        ),
        (
            Json,
            "{'$ref':'file:///etc/passwd'}".to_owned(),
            "not among the references",
        ),
        (
            Json,
            "{'$ref':'http://127.0.0.1:1/a'}".to_owned(),
            "not among the references",
        ),
    ] {
        let refusal = parse(format, &text).unwrap_err();
        assert!(refusal.0.contains(reason), "{refusal}");
    }
}

#[test]
fn nested_avro_defaults_are_not_expanded_without_a_limit() {
    let text = (1..30).fold(
        "{'type':'record','name':'D0','fields':[]}".to_owned(),
        |inner, level| {
            let second = format!("{{'name':'b','type':'D{}','default':{{}}}}", level - 1);
            let fields = format!("{{'name':'a','type':{inner},'default':{{}}}},{second}");
            format!("{{'type':'record','name':'D{level}','fields':[{fields}]}}")
        },
    );
    let refusal = parse(Avro, &text).unwrap().encode(1, b"{}").unwrap_err();
    assert!(refusal.0.contains("too many nested defaults"), "{refusal}");
    assert_wider(
        Avro,
        &format!("['null',{text}]"),
        "{'type':'record','name':'D29','fields':[]}",
        "null",
    );
}

#[test]
fn a_number_in_an_avro_union_is_not_rounded() {
    let schema = parse(Avro, "['float','double','long']").unwrap();
    for number in ["9007199254740993", "0.123456789012", "NaN"] {
        assert_eq!(
            schema
                .decode(&schema.encode(1, number.as_bytes()).unwrap()[5..])
                .unwrap(),
            number
        );
    }
}

#[test]
fn a_map_in_an_avro_union_is_not_taken_for_the_name_of_a_branch() {
    let schema = parse(Avro, "['string',{'type':'map','values':'string'}]").unwrap();
    let map = r#"{"string":"a"}"#;
    assert_eq!(
        schema
            .decode(&schema.encode(1, map.as_bytes()).unwrap()[5..])
            .unwrap(),
        map
    );
}

#[test]
fn a_string_has_quotes_only_where_it_could_be_another_value() {
    for [schema, input, printed] in [
        ["'string'", "'7'", "7"],
        ["'string'", "{a", "{a"],
        ["'string'", "null", "null"],
        ["['null','string']", "'null'", r#""null""#],
        ["['int','string']", "'7'", r#""7""#],
        ["['int','string']", "seven", "seven"],
    ] {
        assert_eq!(
            round_trip(&parse(Avro, schema).unwrap(), input).unwrap(),
            printed
        );
    }
}

#[test]
fn avro_attributes_that_java_drops_make_no_other_schema() {
    let fingerprint = |attribute: &str| {
        let text = record(&format!("{{'name':'a',{attribute}'type':['null','int']}}"));
        parse(Avro, &text)
            .unwrap()
            .fingerprint(&text, Normalization::Off)
    };
    for dropped in [
        "'doc':null,",
        "'aliases':[],",
        "'order':'ascending',",
        "/* a */",
    ] {
        assert_eq!(fingerprint(dropped), fingerprint(""), "{dropped}");
    }
    for kept in ["'doc':'',", "'aliases':['b'],", "'default':null,", "'x':1,"] {
        assert_ne!(fingerprint(kept), fingerprint(""), "{kept}");
    }
}

#[test]
fn an_avro_array_of_billions_of_nulls_is_not_decoded() {
    let schema = parse(Avro, "{'type':'array','items':'null'}").unwrap();
    assert_eq!(schema.decode(&[3, 0, 0]).unwrap(), "[null,null]");
    assert!(schema.decode(&[254, 255, 255, 255, 127, 0]).is_err());
}

#[test]
fn a_message_after_a_map_is_found_whether_the_index_counts_the_map_or_not() {
    let text = message(
        "map<bool, bool> m = 1; message A { int32 a = 1; } message B { int32 b = 1; int32 c = 2; }",
    );
    let schema = parse(Protobuf, &text).unwrap();
    for (index, tag, printed) in [
        (1, 8, r#"{"a":7}"#),
        (2, 8, r#"{"b":7,"c":0}"#),
        (0, 8, r#"{"a":7}"#),
        (1, 16, r#"{"b":0,"c":7}"#),
    ] {
        assert_eq!(schema.decode(&[4, 0, 2 * index, tag, 7]).unwrap(), printed);
    }
}

#[test]
fn a_json_schema_may_have_the_mistakes_that_confluent_tolerates() {
    let text = r"{'$schema':'http://json-schema.org/schema#','examples':1,'required':['examples','examples'],
        'properties':{'examples':{'$ref':'#/$defs/a'}},'definitions':{'a':{'pattern':'^[\\w-.]\\_'}}}";
    let schema = parse(Json, text).unwrap();
    assert!(round_trip(&schema, "{'examples':'-_'}").is_ok());
    assert!(round_trip(&schema, "{'examples':'+_'}").is_err());
    assert!(
        schema
            .stored_text(text, Normalization::On)
            .contains(r#""examples":1"#)
    );
}

#[test]
fn a_repeated_avro_definition_is_resolved_with_its_own_aliases() {
    let with_second = |name: &str, aliases: &str| {
        let second = format!("{{'type':'fixed','name':'{name}','size':1,'aliases':[{aliases}]}}");
        let first = "{'name':'a','type':{'type':'fixed','name':'New','size':1}}";
        parse(
            Avro,
            &record(&format!("{first},{{'name':'b','type':{second}}}")),
        )
        .unwrap()
    };
    let reads_old = |reader| Compatibility::Backward.check(&reader, &with_second("Old", ""));
    assert_eq!(reads_old(with_second("New", "'Old'")), Ok(()));
    assert!(reads_old(with_second("New", "")).is_err());
}
