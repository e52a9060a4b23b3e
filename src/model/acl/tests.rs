use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::LazyLock;

use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use super::Operation::{All, Describe, Read, Write};
use super::*;

static ALICE: LazyLock<AclClient> = LazyLock::new(|| AclClient {
    principal: Principal::user("alice"),
    host: Ipv4Addr::LOCALHOST.into(),
    may_act_without_acl: false,
});

fn allow(action: Action<'_>) -> Acl {
    Acl::allowing(ALICE.principal.clone(), action)
}

fn deny(action: Action<'_>) -> Acl {
    Acl {
        permission: Permission::Deny,
        ..allow(action)
    }
}

fn prefixed(mut acl: Acl) -> Acl {
    acl.pattern.pattern_type = PatternType::Prefixed;
    acl
}

fn rights(acls: &BTreeSet<Acl>) -> Rights<'_> {
    Rights {
        acls,
        client: &ALICE,
    }
}

#[test]
fn a_denial_overrides_every_acl_that_allows() {
    let acls = [allow(All.topic("*")), prefixed(deny(Read.topic("pay")))].into();
    assert!(rights(&acls).allows(Read.topic("orders")));
    assert!(!rights(&acls).allows(Read.topic("payments")));
    assert!(!rights(&acls).allows(Read.group("orders")));
}

#[test]
fn allowing_read_includes_describe_but_denying_read_does_not() {
    let acls = [allow(Read.topic("a")), deny(Read.topic("a"))].into();
    assert!(rights(&acls).allows(Describe.topic("a")));
    assert!(!rights(&acls).allows(Write.topic("a")));
}

#[test]
fn an_acl_of_another_principal_or_host_closes_a_resource_that_was_open_to_everyone() {
    let of_bob = Acl::allowing(Principal::user("bob"), Read.topic("a"));
    let from_elsewhere = Acl {
        host: "10.0.0.1".into(),
        ..allow(Read.topic("b"))
    };
    let acls = [of_bob, from_elsewhere].into();
    let client = &AclClient {
        may_act_without_acl: true,
        ..ALICE.clone()
    };
    let rights = Rights {
        acls: &acls,
        client,
    };
    let allowed = ["a", "b", "c"].map(|topic| rights.allows(Read.topic(topic)));
    assert_eq!(allowed, [false, false, true]);
}

#[test]
fn the_host_of_an_acl_may_be_a_subnet() {
    let from = |host: &str| Acl {
        host: host.into(),
        ..allow(Read.topic("a"))
    };
    let applies = |host| rights(&[from(host)].into()).allows(Read.topic("a"));
    assert_eq!(["127.0.0.0/31", "0.0.0.0/0"].map(applies), [true; 2]);
    assert_eq!(["127.0.0.2/31", "::/0"].map(applies), [false; 2]);
    for host in ["", "127.0.0.1/33", "localhost/8", "::ffff:127.0.0.0/104"] {
        assert_eq!(from(host).check(), Err(InvalidAcl::Host), "{host}");
    }
}

#[test]
fn a_client_may_write_to_a_topic_unless_denials_cover_all_that_is_allowed() {
    let allowed = prefixed(allow(Write.topic("pay")));
    let may_write = |denial| rights(&[allowed.clone(), denial].into()).may_write_to_a_topic();
    assert!(may_write(deny(Write.topic("pay"))));
    assert!(may_write(prefixed(deny(Write.topic("payments")))));
    assert!(!may_write(prefixed(deny(All.topic("p")))));
    assert!(!may_write(deny(Write.topic("*"))));
}

#[test]
fn a_denial_names_the_acl_to_add_or_the_one_to_remove() {
    let acls = [prefixed(deny(All.group("it's")))].into();
    let remedies = |action| rights(&acls).denial(action).remedies();
    let [line, command] = remedies(Write.transactional_id("tx")).try_into().unwrap();
    assert!(line.ends_with(
        r#"{ allow = "User:alice", operations = ["Write"], transactional_id = "tx" },"#
    ));
    assert!(
        command.ends_with(
            "--add --allow-principal User:alice --operation Write --transactional-id tx"
        )
    );
    let [_, command] = remedies(Read.group("it's mine")).try_into().unwrap();
    assert!(command.ends_with(
        r"--remove --force --deny-principal User:alice --operation All --group 'it'\''s' --resource-pattern-type prefixed"
    ));
    let [advice] = remedies(Read.group("*")).try_into().unwrap();
    assert!(advice.ends_with("give it another name"));
}

/// Every text of up to three of these letters. Two of the letters begin with the same byte.
fn short_names() -> Vec<String> {
    let mut names = vec![String::new()];
    for index in 0..1 + 4 + 16 {
        let longer = ['*', 'a', 'ä', 'ö'].map(|letter| format!("{}{letter}", names[index]));
        names.extend(longer);
    }
    names
}

fn random_acl(names: &[String], random: &mut StdRng) -> Acl {
    let resource_type = *[ResourceType::Topic, ResourceType::Group]
        .choose(random)
        .unwrap();
    Acl {
        pattern: ResourcePattern {
            resource_type,
            name: names[1..].choose(random).unwrap().clone(),
            pattern_type: *PatternType::VALUES.choose(random).unwrap(),
        },
        principal: Principal::user(["alice", "alice2", "al", "*"].choose(random).unwrap()),
        host: (*["*", "127.0.0.1", "10.0.0.1"].choose(random).unwrap()).to_owned(),
        operation: *[All, Read, Write].choose(random).unwrap(),
        permission: *Permission::VALUES.choose(random).unwrap(),
    }
}

#[test]
fn a_lookup_decides_as_a_scan_of_all_acls_does() {
    let names = short_names();
    let client = &AclClient {
        may_act_without_acl: true,
        ..ALICE.clone()
    };
    for seed in 0..200 {
        let mut random = StdRng::seed_from_u64(seed);
        let acls = &(0..seed).map(|_| random_acl(&names, &mut random)).collect();
        let rights = Rights { acls, client };
        for action in names
            .iter()
            .flat_map(|name| [Read.topic(name), Read.group(name)])
        {
            let of_resource: Vec<&Acl> = acls
                .iter()
                .filter(|acl| {
                    acl.pattern.resource_type == action.resource_type
                        && acl.pattern.includes(action.name)
                })
                .collect();
            let first = |permission| {
                of_resource.iter().copied().find(|acl| {
                    acl.permission == permission && acl.applies_to(client) && acl.covers(Read)
                })
            };
            let denial = first(Permission::Deny);
            let is_allowed =
                of_resource.is_empty() || (denial.is_none() && first(Permission::Allow).is_some());
            assert_eq!(rights.allows(action), is_allowed, "seed {seed}: {action:?}");
            assert_eq!(
                rights.denial(action).denied_by.as_ref(),
                denial,
                "seed {seed}: {action:?}"
            );
        }
    }
}
