"""Operations on ACLs. A step names resource types, operations and so on as Kafka does."""

from hypothesis import strategies as st

from .client import HOSTS, error, mostly, operation, until, versions
from .producers import NEW, OLD

# Each name is at the index of its number in the protocol. No broker knows the last one.
RESOURCES = "Unknown Any Topic Group Cluster TransactionalId DelegationToken User Future".split()
PATTERNS = "Unknown Any Match Literal Prefixed Future".split()
PERMISSIONS = "Unknown Any Deny Allow Future".split()
OPERATIONS = (
    "Unknown Any All Read Write Create Delete Alter Describe ClusterAction DescribeConfigs AlterConfigs "
    "IdempotentWrite CreateTokens DescribeTokens TwoPhaseCommit Future"
).split()
CLUSTER = "kafka-cluster"
# These are the same in all sequences. Any other name gets the prefix of its sequence, and "." is that prefix alone.
GLOBAL_NAMES = [None, "", "*", CLUSTER, "kafka"]
NAMES = {
    "Topic": ["a", "b", "c"],
    "Group": ["group", "assigned"],
    "TransactionalId": [OLD, NEW],
}
# The resource type, the name and the pattern type of an ACL.
RESOURCE_PATTERNS = [
    *[(kind, name, "Literal") for kind, names in NAMES.items() for name in [*names, *names, "*"]],
    *[(kind, name, "Prefixed") for kind, names in NAMES.items() for name in (".", names[0][0])],
    *[("Cluster", CLUSTER, "Literal")] * 5,
    *[("Cluster", CLUSTER, "Prefixed"), ("Topic", "*", "Prefixed"), ("Topic", "ab", "Prefixed")],
    *[("User", "a", "Literal"), ("DelegationToken", "a", "Literal")],
]
PRINCIPALS = ["User:alice"] * 4 + ["User:bob", "User:*"] * 2 + ["Group:alice", "User:Alice", "User:ANONYMOUS"]
# None is the super user.
USERS = st.sampled_from(["alice", "alice", "alice", "bob", None])
ACL = st.builds(
    lambda pattern, **entry: dict(zip(("resource", "name", "pattern"), pattern, strict=True)) | entry,
    st.sampled_from(RESOURCE_PATTERNS),
    principal=st.sampled_from(PRINCIPALS),
    host=mostly("*", *HOSTS.values(), "127.0.0.0/31", "127.0.0.9/8"),
    operation=st.sampled_from(["All", "Read", "Write", "Describe"] * 2 + OPERATIONS[2:-1]),
    permission=st.sampled_from(["Allow", "Deny"]),
)
NUMBERED = {"resource": RESOURCES, "pattern": PATTERNS, "operation": OPERATIONS, "permission": PERMISSIONS}
# The clients' libraries refuse these values in an ACL, and "Unknown" also in a filter.
MALFORMED_FIELDS = [{"pattern": "Match"}, *({key: name} for key in NUMBERED for name in ("Unknown", "Any"))]
ODD_FIELDS = [
    *[{key: "Future"} for key in NUMBERED],
    *[{"name": ""}, {"resource": "Cluster"}, {"resource": "Cluster", "name": "*"}],
    *[{"principal": principal} for principal in ("alice", "", "*", "User:", ":alice")],
    *[{"host": host} for host in ("", "localhost", "localhost/8", "127.0.0.2/32", "127.0.0.1/33", "::/0")],
]
ODD_ACL = st.builds(lambda acl, odd: acl | odd, ACL, mostly({}, {}, {}, *ODD_FIELDS))
EVERY_ACL = {**dict.fromkeys(NUMBERED, "Any"), "name": None, "principal": None, "host": None}
# A filter has some fields of an ACL.
FILTER = st.builds(
    lambda acl, keys, odd: EVERY_ACL | {key: acl[key] for key in keys} | odd,
    ACL,
    st.lists(st.sampled_from(["name", *EVERY_ACL]), min_size=1, max_size=4),
    st.sampled_from([{}] * 24 + [{"pattern": "Match"}] * 24 + ODD_FIELDS),
)
# The ACL by which `wait_for_metadata` sees how far a broker is. It applies to no request.
MARKER = {
    **{"resource": "User", "name": "marker", "pattern": "Literal"},
    **{"principal": "User:marker", "host": "*", "operation": "Describe", "permission": "Allow"},
}
ONLY_WITH_AUTHORIZER = {"create_acls", "allow_operations", "describe_acls", "delete_acls", "use_malformed_acl"}


def needs_authorizer(step):
    return step["operation"] in ONLY_WITH_AUTHORIZER or "user" in step


def encode(client, acl, keys):
    numbers = {key: names.index(acl[key]) for key, names in NUMBERED.items()}
    name = acl["name"] if acl["name"] in GLOBAL_NAMES else client.name(acl["name"].strip("."))
    values = numbers["resource"], name, numbers["pattern"], acl["principal"], acl["host"]
    fields = dict(zip(keys.split(), values, strict=True))
    return {**fields, "operation": numbers["operation"], "permission_type": numbers["permission"]}


def filter_fields(client, acl):
    keys = "resource_type_filter resource_name_filter pattern_type_filter principal_filter host_filter"
    return encode(client, acl, keys)


def decode(client, resource, entry):
    pattern = RESOURCES[resource.resource_type], client.short(resource.resource_name), PATTERNS[resource.pattern_type]
    return *pattern, entry.principal, entry.host, OPERATIONS[entry.operation], PERMISSIONS[entry.permission_type]


def create(client, acls, version=3):
    keys = "resource_type resource_name resource_pattern_type principal host"
    response = client.call("CreateAcls", version, creations=[encode(client, acl, keys) for acl in acls])
    return [error(result.error_code) for result in response.results]


def describe(client, wanted=EVERY_ACL, version=3):
    response = client.call("DescribeAcls", version, **filter_fields(client, wanted))
    found = sorted(decode(client, resource, entry) for resource in response.resources for entry in resource.acls)
    return {"error": error(response.error_code), "ACLs": found}


def delete(client, filters, version=3):
    response = client.call("DeleteAcls", version, filters=[filter_fields(client, one) for one in filters])
    return [
        (error(result.error_code), sorted((*decode(client, acl, acl), acl.error_code) for acl in result.matching_acls))
        for result in response.filter_results
    ]


def wait_for_metadata(client):
    """Kafka's broker applies a change of ACLs, topics or configs after the response. It applies them in order."""
    assert create(client, [MARKER]) == [None]
    assert until(lambda: describe(client, MARKER)["ACLs"]), "a new ACL does not appear"
    delete(client, [MARKER])
    assert until(lambda: not describe(client, MARKER)["ACLs"]), "a deleted ACL stays"


def delete_all(client):
    delete(client, [EVERY_ACL])
    wait_for_metadata(client)


def after_change(client, errors):
    wait_for_metadata(client)
    return {"error": next(filter(None, errors), None), "errors": errors, "ACLs": describe(client)["ACLs"]}


# Most changes come from the super user, or few sequences would have ACLs.
@operation(acls=st.lists(ODD_ACL, min_size=1, max_size=4), by=mostly(None, *HOSTS), version=versions(1, 3))
def create_acls(client, acls, by, version):
    with client.acting_as(by, "CreateAcls"):
        errors = create(client, acls, version)
    return after_change(client, errors)


@operation(
    principal=mostly("User:alice", "User:*"),
    resources=st.sampled_from([[*NAMES, "Cluster"], [*NAMES], *([kind] for kind in [*NAMES, "Cluster"])]),
    operations=st.lists(st.sampled_from(OPERATIONS[2:13]), min_size=1, max_size=3),
)
def allow_operations(client, principal, resources, operations):
    """Allows them on all resources of these types, so that requests which need several rights also succeed."""
    entry = {"pattern": "Literal", "principal": principal, "host": "*", "permission": "Allow"}
    acls = [
        {**entry, "resource": kind, "name": CLUSTER if kind == "Cluster" else "*", "operation": allowed}
        for kind in resources
        for allowed in operations
    ]
    return after_change(client, create(client, acls))


@operation(wanted=FILTER, user=USERS, version=versions(1, 3))
def describe_acls(client, wanted, user, version):
    with client.acting_as(user, "DescribeAcls"):
        return describe(client, wanted, version)


@operation(filters=st.lists(FILTER, min_size=1, max_size=2), by=mostly(None, *HOSTS), version=versions(1, 3))
def delete_acls(client, filters, by, version):
    with client.acting_as(by, "DeleteAcls"):
        results = delete(client, filters, version)
    return {**after_change(client, [name for name, _ in results]), "deleted": [acls for _, acls in results]}


@operation(action=st.sampled_from(["create", "describe", "delete"]), field=st.sampled_from(MALFORMED_FIELDS))
def use_malformed_acl(client, action, field):
    if action == "create":
        return {"error": create(client, [MARKER | field])[0]}
    if action == "delete":
        return {"error": delete(client, [MARKER | field])[0][0]}
    return describe(client, MARKER | field)
