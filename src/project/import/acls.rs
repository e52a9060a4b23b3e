//! Reads the ACLs that a `kafka-acls --add` command in a script creates.

use chronik_model::acl::{
    Acl, Action, Operation, PatternType, Permission, Principal, ResourceType, WILDCARD,
};

use super::shell::ShellCommand;

const RESOURCES: [(ResourceType, &[&str]); 3] = [
    (ResourceType::Topic, &["--topic"]),
    (ResourceType::Group, &["--group"]),
    (ResourceType::TransactionalId, &["--transactional-id"]),
];
/// The options for the principals and for the hosts of each permission.
const PERMISSIONS: [(Permission, &[&str], &[&str]); 2] = [
    (Permission::Allow, &["--allow-principal"], &["--allow-host"]),
    (Permission::Deny, &["--deny-principal"], &["--deny-host"]),
];

/// `None` if the command does something else, or has a value that is computed at run time.
pub(super) fn added_acls(command: &ShellCommand) -> Option<Vec<Acl>> {
    let actions = actions(command)?;
    let pattern_type = command
        .values(&["--resource-pattern-type"])
        .last()
        .map_or(Some(PatternType::Literal), PatternType::named)?;
    let mut acls = Vec::new();
    for (permission, principal_option, host_option) in PERMISSIONS {
        let mut hosts: Vec<_> = command.values(host_option).collect();
        if hosts.is_empty() {
            hosts.push(WILDCARD);
        }
        for principal in command.values(principal_option) {
            for (host, action) in hosts
                .iter()
                .flat_map(|host| actions.iter().map(move |action| (host, action)))
            {
                let mut acl = Acl::allowing(Principal(principal.to_owned()), *action);
                acl.permission = permission;
                (*host).clone_into(&mut acl.host);
                if action.resource_type != ResourceType::Cluster {
                    acl.pattern.pattern_type = pattern_type;
                }
                acls.push(acl);
            }
        }
    }
    (command.has("--add") && !acls.is_empty() && acls.iter().all(fits_project_file)).then_some(acls)
}

fn fits_project_file(acl: &Acl) -> bool {
    let pattern = &acl.pattern;
    let is_wildcard = pattern.name == WILDCARD && pattern.pattern_type == PatternType::Literal;
    acl.check().is_ok()
        && ![&acl.principal.0, &pattern.name]
            .iter()
            .any(|text| text.contains('$'))
        && acl.has_usable_host()
        && (pattern.resource_type != ResourceType::Topic
            || is_wildcard
            || !pattern.name.contains(WILDCARD))
}

/// `None` if an operation is unknown.
fn actions(command: &ShellCommand) -> Option<Vec<Action<'_>>> {
    let named: Vec<_> = command
        .values(&["--operation"])
        .map(Operation::named)
        .collect::<Option<_>>()?;
    let has_role = command.has("--producer") || command.has("--consumer");
    let operations_on = |resource_type| match &named[..] {
        _ if has_role => operations_of_roles(command, resource_type),
        [] => vec![Operation::All],
        _ => named.clone(),
    };
    let mut actions = Vec::new();
    for (resource_type, option) in RESOURCES {
        for name in command.values(option) {
            actions.extend(
                operations_on(resource_type)
                    .into_iter()
                    .map(|operation| operation.on(resource_type, name)),
            );
        }
    }
    if command.has("--cluster") || command.has("--idempotent") {
        for operation in operations_on(ResourceType::Cluster) {
            actions.push(operation.cluster());
        }
    }
    Some(actions)
}

/// What `--producer` and `--consumer` stand for.
fn operations_of_roles(command: &ShellCommand, resource_type: ResourceType) -> Vec<Operation> {
    use Operation::{Create, Describe, IdempotentWrite, Read, Write};
    let (of_producer, of_consumer): (&[_], &[_]) = match resource_type {
        ResourceType::Topic => (&[Write, Describe, Create], &[Read, Describe]),
        ResourceType::Group => (&[], &[Read]),
        ResourceType::TransactionalId => (&[Write, Describe], &[]),
        _ if command.has("--idempotent") => (&[IdempotentWrite], &[]),
        _ => (&[], &[]),
    };
    let of_producer = of_producer.iter().filter(|_| command.has("--producer"));
    let of_consumer = of_consumer.iter().filter(|_| command.has("--consumer"));
    of_producer.chain(of_consumer).copied().collect()
}
