//! Random schemas with values. The rows of the tables are read by [`Example::from_row`].

use super::Format;
use super::properties::{DESCRIPTION, Dice, Example};

const AVRO: &[&str] = &[
    "'boolean' | true | true | 1 | 'true'",
    "'int' | -2147483648 | -2147483648 | 2147483648 | 1.5 | '1'",
    "'long' | 9007199254740993.0 | 9007199254740993 | 9223372036854775808 | 1.00000000000000000001",
    "'float' | 0.1 | 0.1 | 16777217 | 1e39 | 1e-50",
    "'float' | 3.4028235e38 | 3.4028235e38 | '1'",
    "'double' | '-Infinity' | '-Infinity' | 9007199254740993 | 1e-400 | 1e999999999",
    "'string' | 'é€' | 'é€' | 1 | [97]",
    "'bytes' | 'ab' | [97,98] | 'é' | [256] | 12",
    "{'type':'fixed','name':'@','size':2} | [0,255] | [0,255] | [1] | 'abc'",
    "{'type':'enum','name':'@','symbols':['A','B'],'default':'A'} | 'B' | 'B' | 'C' | 1",
    "{'type':'int','logicalType':'date'} | -1 | -1 | '2024-01-31' | 1706659200000",
    "{'type':'int','logicalType':'time-millis'} | 86399999 | 86399999 | 86400000 | -1",
    "{'type':'long','logicalType':'time-micros'} | 86400000 | 86400000 | 86400000000",
    "{'type':'long','logicalType':'timestamp-UNIT'} | 1706659200001 | 1706659200001 | 1.5",
    "{'type':'long','logicalType':'local-timestamp-UNIT'} | -7 | -7 | '2024'",
    "{'type':'string','logicalType':'uuid'} | 'UUID' | 'UUID' | 'sixteen letters.'",
    "{'type':'fixed','name':'@','size':16,'logicalType':'uuid'} | 'UUID' | 'UUID' | 'sixteen letters.'",
    "{'type':'fixed','name':'@','size':12,'logicalType':'duration'} | {'months':1,'days':2,'milliseconds':3} \
     | {'months':1,'days':2,'milliseconds':3} | 'P1Y2M3DT4H5M' | {'days':2}",
    "{'type':'bytes','logicalType':'big-decimal'} | -1.250 | '-1.250' | 'abc' | '1e999999999'",
    "{'type':'bytes','logicalType':'decimal','scale':2} | [4,226] | [4,226] | '12.50'",
    "[{'type':'bytes','logicalType':'decimal','precision':4},'string'] | '007' | '007' | 0.5",
    "['string',{'type':'bytes','logicalType':'decimal','precision':4}] | 7 | {'bytes':'7'}",
    "['int',{'type':'long','logicalType':'timestamp-UNIT'}] | {'long':1} | {'long':1}",
    "['string',{'type':'map','values':'string'},{'type':'enum','name':'e.@','symbols':['A']}] \
     | {'e.@':'A'} | {'e.@':'A'}",
    "[{'type':'record','name':'a.@','fields':[]},{'type':'record','name':'b.@','fields':[]}] \
     | {'b.@':{}} | {'b.@':{}} | {'c.@':{}}",
    "{'type':'record','name':'@','fields':[{'name':'next','type':['null','@'],'default':null}]} \
     | {'next':{}} | {'next':{'next':null}} | {'nxet':null}",
    "{'type':'record','name':'@','fields':[{'name':'a','default':'1','type':\
     {'type':'bytes','logicalType':'decimal','precision':4,'scale':2}}]} | {} | {'a':'0.49'}",
];

const JSON: &[&str] = &[
    "'type':'integer','maximum':9 | 9 | 9 | 10 | '9' | 1.5",
    "'type':['number','null'],'multipleOf':0.5 | 1.5 | 1.5 | 1.2",
    "'type':'string','pattern':'^(?!b)','maxLength':2 | 'a' | 'a' | 'b' | 'aaa'",
    "'type':'string','anyOf':[{'const':'a'},{'pattern':'^x'}] | 'xy' | 'xy' | 'b'",
    "'enum':[1,'a',{'description':'b'}] | 'a' | 'a' | 2",
    "'allOf':[{'$ref':'#/$defs/text'}] | 'a' | 'a' | 1",
    "'allOf':[{'$ref':'#text'}] | 'a' | 'a' | 1",
    "'type':'array','items':{'$ref':'#'} | [] | [] | [{}]",
];
/// Each allows the objects that the generator makes.
const JSON_OBJECT_KEYWORDS: &[&str] = &[
    "'type':'object'",
    "'oneOf':[{'required':['f0']},{'required':['other']}]",
    "'anyOf':[{'required':['other']},{'minProperties':1}]",
    "'if':{'required':['f0']},'then':{'properties':{'other':{'$ref':'#/$defs/text'}}}",
    "'not':{'type':'object','required':['other']}",
    "'unevaluatedProperties':false",
    "'additionalProperties':false",
    "'patternProperties':{'^x(?!y)':{'type':'string'}}",
    "'propertyNames':{'maxLength':9}",
    "'dependencies':{'other':['f0']},'dependentSchemas':{'other':{'$ref':'#'}}",
];

const PROTOBUF: &[&str] = &[
    "bool | true | true | 1",
    "sint32 | '-7' | -7 | 2147483648 | 1.5",
    "int64 | 9007199254740993.0 | '9007199254740993' | 9223372036854775808.0",
    "fixed64 | 18446744073709551615 | '18446744073709551615' | 18446744073709551616 | -1",
    "float | 0.1 | 0.1 | 16777217 | '1e39'",
    "double | 'NaN' | 'NaN' | 9007199254740993",
    "string | 'é€' | 'é€' | 1",
    "bytes | 'AP8=' | 'AP8=' | '12.50'",
    "Suit | 1 | 'SPADES' | 'CLUBS' | 4294967297",
    "Pair | {'byId':{'1':2}} | {'by_id':{'1':2}} | {'byId':{},'by_id':{}} | {'byId':{'1':2,'01':3}}",
    "google.protobuf.Timestamp | '2024-01-31T01:00:00+01:00' | '2024-01-31T00:00:00Z' | 1 \
     | '2024-02-30T00:00:00Z' | '2024-01-31T00:00:00'",
    "google.protobuf.Duration | '-1.500s' | '-1.500s' | '1m'",
    "google.protobuf.Int64Value | 1e3 | '1000' | 1.00000000000000000001",
    "google.protobuf.Struct | {'a':[0.5,null]} | {'a':[0.5,null]} | {'a':9007199254740993}",
    "google.protobuf.Any | {'@type':'t/other.M','value':'CAc='} | {'@type':'t/other.M','value':'CAc='} \
     | {'@type':'t/other.M','id':7}",
    "google.protobuf.Any | {'@type':'t/shop.Pair'} | {'@type':'t/shop.Pair','by_id':{}}",
    "google.type.Money | {'units':12} | {'currency_code':'','units':'12','nanos':0} | {'units':12.5}",
];
/// A file is imported if the schema has the word before it.
const PROTOBUF_IMPORTS: [[&str; 2]; 7] = [
    ["Timestamp", "google/protobuf/timestamp"],
    ["Duration", "google/protobuf/duration"],
    ["Int64Value", "google/protobuf/wrappers"],
    ["Struct", "google/protobuf/struct"],
    ["Any", "google/protobuf/any"],
    ["Money", "google/type/money"],
    ["file_meta", "confluent/meta"],
];
const PROTOBUF_DECLARATIONS: &[&str] = &[
    "option java_package = 'a.b';",
    "option (confluent.file_meta) = { params: [{key:'a',value:'1'}, {key:'b',value:'2'}] };",
    "service S { rpc Get(Pair) returns (stream Pair) { option deprecated = true; } }",
    "enum Old { ZERO = 0 [deprecated = true]; reserved 2 to max; reserved 'ONE'; }",
    "message Gaps { reserved 1, 3 to 5; reserved 'a'; optional int32 b_c = 2 [json_name = 'BC']; }",
];

pub(super) fn example(format: Format, dice: &mut Dice) -> Example {
    match format {
        Format::Avro => avro_record(dice, 3).within(dice.pick(&["%", "['string',%]"]), "%"),
        Format::Json => json_document(dice),
        Format::Protobuf => protobuf_file(dice),
    }
}

fn some(dice: &mut Dice, choices: &[&'static str]) -> Vec<&'static str> {
    choices
        .iter()
        .copied()
        .filter(|_| dice.below(4) == 0)
        .collect()
}

fn avro_record(dice: &mut Dice, depth: usize) -> Example {
    let fields = (0..=dice.below(3)).map(|index| {
        avro_type(dice, depth).within(
            &format!("{{'name':'f{index}','doc':'{DESCRIPTION}','type':%}}"),
            &format!("'f{index}':%"),
        )
    });
    let fields = Example::join(&fields.collect::<Vec<_>>(), ",");
    let attribute = dice.pick(&["'namespace':'a.b'", "'aliases':['Old']", "'owner':{'a':1}"]);
    fields.within(
        &format!(
            "{{'type':'record','name':'{}', {attribute},'fields':[%]}}",
            dice.name()
        ),
        "{%}",
    )
}

fn avro_type(dice: &mut Dice, depth: usize) -> Example {
    match dice.below(if depth == 0 { 5 } else { 9 }) {
        0 => avro_decimal(dice),
        5 => avro_record(dice, depth - 1),
        6 => avro_type(dice, depth - 1).within("{'type':'array','items':%}", "[%,%]"),
        7 => avro_type(dice, depth - 1).within("{'type':'map','values':%}", "{'k':%}"),
        8 => match avro_type(dice, depth - 1) {
            union if union.schema.starts_with('[') => union,
            single => single.within(dice.pick(&["['null',%]", "[%,'null']"]), "%"),
        },
        _ => {
            let row = dice
                .pick(AVRO)
                .replace('@', &dice.name())
                .replace("UNIT", dice.pick(&["millis", "micros", "nanos"]))
                .replace(
                    "UUID",
                    &format!("123e4567-e89b-42d3-a456-{}", dice.digits(12)),
                );
            Example::from_row(&row)
        }
    }
}

fn avro_decimal(dice: &mut Dice) -> Example {
    let whole = 1 + dice.below(25);
    let scale = 2 + dice.below(10);
    let number = format!("{}.{}", dice.digits(whole), dice.digits(scale - 1));
    let sign = dice.pick(&["", "-"]);
    let quote = dice.pick(&["", "'"]);
    let base = dice
        .pick(&["'bytes'", "'fixed','name':'@','size':16"])
        .replace('@', &dice.name());
    Example {
        schema: format!(
            "{{'type':{base},'logicalType':'decimal','precision':{},'scale':{scale}}}",
            whole + scale
        ),
        input: format!("{quote}{sign}{number}{quote}"),
        printed: format!("'{sign}{number}0'"),
        refused: vec![
            format!("{number}01"),
            format!("'1{number}'"),
            "'1,5'".into(),
        ],
    }
}

fn json_document(dice: &mut Dice) -> Example {
    let draft = dice.pick(&[
        "http://json-schema.org/draft-07/schema#",
        "https://json-schema.org/draft/2019-09/schema",
        "https://json-schema.org/draft/2020-12/schema",
    ]);
    let mut example = json_object(dice, 2).within(
        &format!(
            "{{'$schema':'{draft}', %, '$defs':{{'text':{{'$anchor':'text','type':'string'}}}}}}"
        ),
        "%",
    );
    if draft.contains("07") {
        example.schema = example
            .schema
            .replace("$defs", "definitions")
            .replace("'$anchor':'", "'$id':'#");
    }
    example
}

fn json_object(dice: &mut Dice, depth: usize) -> Example {
    let mut keywords = some(dice, JSON_OBJECT_KEYWORDS);
    keywords.push("'required':['f0'],'properties':{%}");
    let properties = (0..=dice.below(3)).map(|index| {
        json_keywords(dice, depth).within(
            &format!("'f{index}':{{'description':'{DESCRIPTION}',%}}"),
            &format!("'f{index}':%"),
        )
    });
    Example::join(&properties.collect::<Vec<_>>(), ",").within(&keywords.join(","), "{%}")
}

fn json_keywords(dice: &mut Dice, depth: usize) -> Example {
    match dice.below(if depth == 0 { 1 } else { 5 }) {
        2 => json_object(dice, depth - 1),
        3 => json_keywords(dice, depth - 1)
            .within(dice.pick(&["'items':{%}", "'contains':{%}"]), "[%]"),
        4 => json_keywords(dice, depth - 1).within(
            dice.pick(&["'oneOf':[{'type':'null'},{%}]", "'if':true,'then':{%}"]),
            "%",
        ),
        _ => Example::from_row(dice.pick(JSON)),
    }
}

fn protobuf_file(dice: &mut Dice) -> Example {
    let head = dice.pick(&[
        "syntax = 'proto3'; package shop; %",
        "package shop; % message Legacy { optional group G = 1 { optional float a = 2 [default = 1e9]; } }",
    ]);
    let rest = some(dice, PROTOBUF_DECLARATIONS).concat();
    let mut example = protobuf_fields(dice, 2)
        .within(
            &format!("/* {DESCRIPTION} */ message M {{ % }} {rest}"),
            "{%}",
        )
        .within(
            "% enum Suit { HEARTS = 0; SPADES = 1; } message Pair { map<int32, int32> by_id = 1; }",
            "%",
        );
    for [word, path] in PROTOBUF_IMPORTS {
        if example.schema.contains(word) {
            example = example.within(&format!("import '{path}.proto'; %"), "%");
        }
    }
    example.within(head, "%")
}

fn protobuf_fields(dice: &mut Dice, depth: usize) -> Example {
    let fields = (1..=1 + dice.below(4)).rev().map(|number| {
        let [declaration, value] = [
            ["optional % f# = #;", "'f#':%"],
            ["repeated % f# = # [deprecated = true];", "'f#':[%,%]"],
            ["map<string, %> f# = #;", "'f#':{'k':%}"],
            ["oneof choice# { % f# = #; bool other# = 10#; }", "'f#':%"],
        ][dice.below(4)]
        .map(|pattern| pattern.replace('#', &number.to_string()));
        if depth == 0 || dice.below(4) > 0 {
            return Example::from_row(dice.pick(PROTOBUF)).within(&declaration, &value);
        }
        let name = dice.name();
        let nested = format!("message {name} {{ % }} {}", declaration.replace('%', &name));
        protobuf_fields(dice, depth - 1).within(&nested, &value.replace('%', "{%}"))
    });
    Example::join(&fields.collect::<Vec<_>>(), " ")
}
