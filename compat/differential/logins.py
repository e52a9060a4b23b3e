"""The logins of users, with right and wrong passwords."""

from hypothesis import strategies as st

from . import users
from .client import PASSWORD, log_in, mostly, versions
from .principals import user_operation


@user_operation(
    "SaslHandshake",
    "SaslAuthenticate",
    password=mostly(PASSWORD, "wrong"),
    mechanism=mostly("PLAIN", "GSSAPI"),
    version=versions(0, 2),
)
def request_login(client, user, password, mechanism, version):
    with client.connect_to_sasl_port(user or "bob") as connection:
        return {"error": log_in(connection, user or "unknown", password, mechanism, version)}


@user_operation(
    "SaslHandshake",
    "SaslAuthenticate",
    password=mostly(PASSWORD, "wrong"),
    extensions=st.sampled_from(["", ",tokenauth=false", ",tokenauth=true", ",a=b=c", ",a", ",a=", ",1=a"]),
)
def request_scram_login(client, user, password, extensions):
    host = user or "bob"
    return {"error": users.log_in_with_scram(client, host, users.create_scram_user(client, host), password, extensions)}
