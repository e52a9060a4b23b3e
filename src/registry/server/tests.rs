use serde_json::{Value, json};

use super::state::RegistryState;
use super::{ApiRequest, routes};

impl RegistryState {
    /// Returns the response, or the error code.
    fn send(&mut self, line: &str, body: &Value) -> Value {
        let (method, uri) = line.split_once(' ').unwrap();
        let mut changes = Vec::new();
        let request =
            ApiRequest::parse(method, &uri.parse().unwrap(), body.to_string().as_bytes()).unwrap();
        let response = routes::handle(self, &request, &mut changes);
        assert!(request.may_write() || changes.is_empty());
        for change in changes {
            self.apply(change);
        }
        response.unwrap_or_else(|error| error.code().into())
    }

    fn ask(&mut self, line: &str) -> Value {
        self.send(line, &Value::Null)
    }

    /// Returns the id, or the error code.
    fn register(&mut self, subject: &str, body: &Value) -> Value {
        let response = self.send(&format!("POST /subjects/{subject}/versions"), body);
        response.get("id").unwrap_or(&response).clone()
    }
}

fn avro(schema: &str) -> Value {
    json!({ "schema": schema.replace('\'', "\"") })
}

#[test]
fn the_same_schema_has_one_id_in_all_subjects_and_spellings() {
    let mut state = RegistryState::default();
    assert_eq!(state.register("a", &avro("'int'")), 1);
    assert_eq!(state.register("a", &avro("'long'")), 2);
    assert_eq!(state.register("b", &avro("{ 'type': 'long' }")), 2);
    assert_eq!(
        state.send("POST /subjects/a", &avro("'long'"))["version"],
        2
    );
    assert_eq!(state.send("POST /subjects/b", &avro("'int'")), 40403);
    assert_eq!(state.ask("GET /schemas/ids/2/subjects"), json!(["a", "b"]));
}

#[test]
fn a_transitive_level_compares_with_all_versions() {
    let mut state = RegistryState::default();
    for (level, schema, result) in [
        ("NONE", "'string'", 1),
        ("BACKWARD", "'int'", 409),
        ("NONE", "'int'", 2),
        ("BACKWARD_TRANSITIVE", "'long'", 409),
        ("BACKWARD", "'long'", 3),
    ] {
        state.send("PUT /config/a", &json!({ "compatibility": level }));
        assert_eq!(state.register("a", &avro(schema)), result);
    }
}

#[test]
fn the_id_of_a_permanently_deleted_schema_is_not_given_to_another_one() {
    let mut state = RegistryState::default();
    state.register("a", &avro("'int'"));
    assert_eq!(state.ask("DELETE /subjects/a?permanent=true"), 40405);
    assert_eq!(state.ask("DELETE /subjects/a"), json!([1]));
    assert_eq!(state.ask("GET /subjects/a/versions"), 40401);
    assert_eq!(state.ask("GET /schemas/ids/1"), avro("'int'"));
    assert_eq!(state.ask("DELETE /subjects/a?permanent=true"), json!([1]));
    assert_eq!(state.ask("GET /schemas/ids/1"), 40403);
    assert_eq!(state.register("a", &avro("'string'")), 2);
    state.send("PUT /mode/b", &json!({ "mode": "IMPORT" }));
    assert_eq!(
        state.register("b", &json!({ "schema": "\"long\"", "id": 1 })),
        42205
    );
    assert_eq!(
        state.register("b", &json!({ "schema": "\"long\"", "id": 9 })),
        9
    );
}

#[test]
fn a_change_behind_a_reference_is_checked_and_a_referenced_version_cannot_be_deleted() {
    let mut state = RegistryState::default();
    let list_of = |subject| json!({ "schema": r#"{"type":"array","items":"Hash"}"#, "references": [{ "name": "Hash", "subject": subject, "version": 1 }] });
    assert_eq!(state.register("list", &list_of("list")), 42201);
    state.register("short", &avro("{'type':'fixed','name':'Hash','size':1}"));
    state.register("long", &avro("{'type':'fixed','name':'Hash','size':2}"));
    assert_eq!(state.register("list", &list_of("short")), 3);
    assert_eq!(state.register("list", &list_of("long")), 409);
    assert_eq!(state.ask("DELETE /subjects/short/versions/1"), 42206);

    let before = state.ask("GET /schemas/ids/3/_bundle");
    state.ask("POST /_chronik/subjects/reset");
    state.register("short", &avro("{'type':'fixed','name':'Hash','size':2}"));
    assert_eq!(state.ask("GET /schemas/ids/3/_bundle"), before);
    assert_eq!(
        state.ask("GET /subjects/short/versions/1?deleted=true")["id"],
        1
    );
    state.register("long", &avro("'int'"));
    assert_eq!(state.ask("GET /subjects/long/versions"), json!([1]));
}
