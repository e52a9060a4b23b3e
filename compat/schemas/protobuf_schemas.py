"""Random .proto files that protoc accepts."""

SCALARS = "int32 int64 uint32 uint64 sint32 sint64 fixed32 sfixed32 fixed64 sfixed64 bool float double string bytes"
IMPORTS = {
    "google.protobuf.Timestamp": "google/protobuf/timestamp.proto",
    "google.protobuf.Int64Value": "google/protobuf/wrappers.proto",
    "google.type.Money": "google/type/money.proto",
    "google.type.DayOfWeek": "google/type/dayofweek.proto",
}
LABELS = {
    'syntax = "proto3";': ["", "", "optional", "repeated"],
    'syntax = "proto2";': ["optional", "optional", "required", "repeated"],
    'edition = "2023";': ["", "", "repeated"],
}
DECLARATIONS = [
    'option java_package = "a.b";',
    "service S { rpc Get(M) returns (stream M) { option deprecated = true; } rpc Put(M) returns (M); }",
    "enum Old { ZERO = 0 [deprecated = true]; reserved 2 to 5; }",
    "message Spare { reserved 1, 3 to 5; }",
]


def schema(dice, headers=tuple(LABELS)[:2]):
    header = dice.original.choice(headers)
    body = message(dice / "M", "M", 2, LABELS[header])
    imports = [f'import "{path}";' for name, path in IMPORTS.items() if name in body]
    package = "package other;" if dice.chance(0.1) else "package shop;"
    suit = f"enum Suit {{ HEARTS = 0; SPADES = {dice.pick([1, 2])}; }}"
    return "\n".join([header, package, *imports, body, suit, *dice.some(DECLARATIONS, 0.2)])


def message(dice, name, depth, labels):
    nested = [name + letter for letter in dice.some("AB", 0.3 * depth)]
    lines = [message(dice / inner, inner, depth - 1, labels) for inner in nested]
    oneofs = {}
    for number in dice.some([1, 3, 2, 4], 0.7):
        own = dice / number
        kind = own.pick(own.pick([SCALARS.split(), SCALARS.split(), ["Suit", *nested * 3, *IMPORTS]]))
        options = own.pick(["", "", "", " [deprecated = true]", f' [json_name = "F{number}"]'])
        rest = f"{name.lower()}_{own.pick('xy')}{number} = {number}{options};"
        place = own.pick([0, 1, 9])
        match own.pick([*labels, "map", "first", "first", "second"]):
            case "map":
                lines.insert(place, f"map<{own.pick(['string', 'int32', 'int64'])}, {kind}> {rest}")
            case "first" | "second" as oneof:
                oneofs.setdefault(oneof, []).append(f"{kind} {rest}")
            case label:
                lines.insert(place, f"{label} {kind} {rest}")
    for oneof, fields in oneofs.items():
        lines.insert(dice.pick([0, 9]), f"oneof {oneof} {{ {' '.join(fields)} }}")
    return f"message {name} {{ {' '.join(lines)} }}"
