"""Random Avro schemas. Some of those from `schema` are invalid."""

import json

PRIMITIVES = ["null", "boolean", "int", "long", "float", "double", "bytes", "string"]
LOGICAL = ["decimal", "uuid", "date", "time-millis", "timestamp-micros", "duration", "unknown"]
DEFAULTS = [None, True, 1, 2**31, 1.5, "", "A", "1.5", "NaN", [], [1], {}, {"a": 1}]
ATTRIBUTES = {
    "doc": ["text", "", None, 1],
    "aliases": [[], ["a"], ["b", "c"], ["A"], ["x.B"], ["a-b"]],
    "order": ["ascending", "descending", "IGNORE"],
    "namespace": ["x", "x.y", "", None],
    "owner": ["team", {"default": {}}, None],
}


def schema(dice):
    return json.dumps(record(dice, 2) if dice.chance(0.8) else any_type(dice, 2))


def name(dice):
    return dice.pick(["a-b", "1", "é", "int", "x..A", ".A"] if dice.chance(0.02) else [*"ABCDEFGH", "x.A", "y.B"])


def record(dice, depth):
    fields = [field(dice / letter, letter, depth) for letter in "abc" if dice.chance(0.6)]
    return {"type": "record", "name": name(dice), "fields": fields, **dice.keywords(ATTRIBUTES, 0.1)}


def field(dice, letter, depth):
    kind = any_type(dice / "type", depth)
    attributes = dice.keywords({**ATTRIBUTES, "default": DEFAULTS}, 0.1)
    if dice.chance(0.2):
        return {"name": letter, "type": ["null", *(kind if isinstance(kind, list) else [kind])], "default": None}
    return {"name": letter, "type": kind, **attributes}


def any_type(dice, depth):
    kinds = ["primitive"] * 4 + ["logical", "enum", "fixed"] + (["record", "array", "map", "union"] if depth else [])
    more = dice.keywords({**ATTRIBUTES, "name": ["ignored"]}, 0.1)
    logical = {"logicalType": dice.pick(LOGICAL), **dice.keywords({"precision": [0, 10, 12], "scale": [2, 11]}, 0.7)}
    match "reference" if dice.chance(0.03) else dice.pick(kinds):
        case "reference":
            return dice.pick([name(dice), {"type": name(dice)}])
        case "primitive":
            return dice.pick(PRIMITIVES)
        case "logical":
            return {**more, "type": dice.pick(PRIMITIVES), **(logical if dice.chance(0.8) else {})}
        case "enum":
            symbols = {"symbols": dice.some("ABC", 0.7), **dice.keywords({"default": ["A", None]}, 0.3)}
            return {**more, "type": "enum", "name": name(dice), **symbols}
        case "fixed":
            return {**more, "type": "fixed", "name": name(dice), "size": dice.pick([0, 12, 16]), **logical}
        case "record":
            return record(dice, depth - 1)
        case "array":
            return {**more, "type": "array", "items": any_type(dice, depth - 1)}
        case "map":
            return {**more, "type": "map", "values": any_type(dice, depth - 1)}
        case "union":
            return [any_type(dice / branch, depth - 1) for branch in dice.some("123", 0.7)]
