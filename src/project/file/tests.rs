use super::*;

fn foreign_file(text: &str) -> ProjectFile {
    ProjectFile {
        path: "/project/chronik.toml".into(),
        text: text.into(),
        is_trusted: false,
        checks_configs: true,
    }
}

#[test]
fn an_error_in_the_project_file_has_its_line_number_and_suggests_a_valid_key() {
    for (text, line, ending) in [
        ("nodes = 3\nprots = [1]", 2, "did you mean ports?"),
        ("[topics.a]\n\npartition = 1", 3, "did you mean partitions?"),
        (
            "[settings]\nlog.roll.ms = 1\nlog.retention.hour = 1",
            3,
            "did you mean log.retention.hours?",
        ),
        ("[topics.a.config]\n'retention.ms' = 'x'", 2, "at least -1"),
        ("nodes = 1\nports = [9092, 9093]", 2, "one for each node"),
        ("[containers]\nkafka = ['kafka']", 2, "such as kafka:29092"),
        ("[containers]\nlisten = '0.0.0.0'", 2, "to other machines"),
        (
            "[containers]\nkafka = ['a:1']\nschema_registry = ['b:1']",
            3,
            "different ports",
        ),
        (
            "[topics.a]\npartitions = 10000\n[topics.b]",
            3,
            "max.partitions allows",
        ),
        ("topics.a.seed = '/etc/passwd'", 1, "in its directory"),
    ] {
        let message = foreign_file(text)
            .parse(None, &Settings::DEFAULTS)
            .unwrap_err()
            .to_string();
        assert!(
            message.contains(&format!("line {line}:")) && message.ends_with(ending),
            "{message}"
        );
    }
}

#[test]
fn only_a_file_of_this_user_may_name_commands() {
    for text in [
        "engine = 'kafka'",
        "engine_home = 'jars'",
        "crash-test.feed_command = 'x'",
        "crash-test.reset = 'x'",
        "crash-test.expect = ['a -> exec:x']",
    ] {
        let message = foreign_file(text)
            .parse(None, &Settings::DEFAULTS)
            .unwrap_err()
            .to_string();
        assert!(message.ends_with("may not run commands"), "{message}");
        ProjectFile {
            is_trusted: true,
            ..foreign_file(text)
        }
        .parse(None, &Settings::DEFAULTS)
        .unwrap();
    }
    foreign_file("crash-test.expect = ['a -> b']")
        .parse(None, &Settings::DEFAULTS)
        .unwrap();
}
