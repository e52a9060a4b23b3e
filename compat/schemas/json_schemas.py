"""Random JSON Schemas."""

import json

DRAFT_7 = "http://json-schema.org/draft-07/schema#"
DRAFT_2020 = "https://json-schema.org/draft/2020-12/schema"
NUMBERS = {"minimum": [0, 1], "maximum": [5, 5.5], "exclusiveMinimum": [-1, 0], "multipleOf": [2, 3, 4]}
LIMITS = {
    "string": {"minLength": [0, 1], "maxLength": [5, 9], "pattern": ["^a", "^(?!b)"], "format": ["email", "date"]},
    "integer": NUMBERS,
    "number": NUMBERS,
    "boolean": {},
    "array": {"minItems": [0, 1], "maxItems": [5, 9], "uniqueItems": [True, False]},
    "object": {"minProperties": [0, 1], "maxProperties": [5, 9], "required": [["a"], ["a", "b"], ["c"]]},
}
GENERAL = {"description": ["a", "b"], "default": ["a", 1], "enum": [["a"], ["a", 1]], "const": ["a", "b"]}


def schema(dice):
    draft = dice.original.choice([DRAFT_7, DRAFT_7, DRAFT_2020])
    shared = {"type": "object", "properties": {"a": subschema(dice / "shared", 0, draft)}}
    text = json.dumps({"$schema": draft, **keywords(dice, 2, draft), "$defs": {"shared": shared}})
    return text.replace("$defs", "definitions") if draft == DRAFT_7 else text


def subschema(dice, depth, draft):
    special = dice.pick([{}, True, False, {"$ref": "#/$defs/shared"}, {"$ref": "#/$defs/shared"}])
    return special if dice.chance(0.15) else keywords(dice, depth, draft)


def keywords(dice, depth, draft):
    kind = dice.pick([*LIMITS, *["object", "object", "array"] * depth])
    result = dice.keywords({"type": [kind, kind, kind, [kind, "null"]]}, 0.85)
    result |= dice.keywords(GENERAL, 0.08) | (dice / "limits").keywords(LIMITS[kind], 0.3)
    if not depth:
        return result

    def inner(part):
        return subschema(dice / part, depth - 1, draft)

    branches = [inner(number) for number in ["0", *dice.some("12", 0.6)]]
    result |= dice.keywords({dice.pick(["oneOf", "anyOf", "allOf"]): [branches, branches[::-1]]}, 0.25)
    result |= dice.keywords({"not": [inner("not")]}, 0.05)
    if dice.chance(0.05):
        result |= {"if": inner("if"), "then": inner("then")}
    if kind == "object":
        result |= object_keywords(dice, inner, draft)
    if kind == "array":
        first, rest = ("items", "additionalItems") if draft == DRAFT_7 else ("prefixItems", "items")
        result |= dice.keywords({"items": [inner("items")]}, 0.7) | dice.keywords({"contains": [inner("some")]}, 0.1)
        result |= dice.keywords({first: [branches], rest: [False, inner("rest")]}, 0.3)
    return result


def object_keywords(dice, inner, draft):
    rare = {"patternProperties": [{"^a": inner("pattern")}], "propertyNames": [{"maxLength": 5}, {"maxLength": 9}]}
    if draft == DRAFT_7:
        rare["dependencies"] = [{"a": ["b"]}, {"a": ["b", "c"]}, {"a": inner("dependent")}]
    else:
        rare["dependentRequired"] = [{"a": ["b"]}, {"a": ["b", "c"]}]
        rare["dependentSchemas"] = [{"a": inner("dependent")}]
        rare["unevaluatedProperties"] = [False, inner("unevaluated")]
    return {
        "properties": {name: inner(name) for name in dice.some("abc", 0.6)},
        **dice.keywords({"additionalProperties": [False, False, True, inner("additional")]}, 0.5),
        **dice.keywords(rare, 0.1),
    }
