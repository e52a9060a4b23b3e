"""Operations on SCRAM credentials."""

from hypothesis import strategies as st

from .client import error, mostly, operation, until


def describe(client):
    (user,) = client.call("DescribeUserScramCredentials", 0, users=[{"name": client.name("alice")}]).results
    return {one.mechanism: one.iterations for one in user.credential_infos}


@operation(mechanism=st.sampled_from([1, 2, 0]), iterations=st.sampled_from([4096, None, 8192, 9]), times=mostly(1, 2))
def alter_credential(client, mechanism, iterations, times):
    """Without iterations, it deletes the credential."""
    deletion = {"name": client.name("alice"), "mechanism": mechanism}
    upsertion = {**deletion, "iterations": iterations, "salt": b"salt", "salted_password": bytes(32)}
    changes = {"upsertions": [upsertion] * times} if iterations else {"deletions": [deletion] * times}
    code = client.call("AlterUserScramCredentials", 0, **changes).results[0].error_code
    until(lambda: code or describe(client).get(mechanism) == iterations, 3)
    return {"error": error(code), "credentials": describe(client)}
