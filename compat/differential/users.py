"""Operations on SCRAM credentials."""

import hashlib
import hmac
from base64 import b64encode

from hypothesis import strategies as st

from .client import PASSWORD, PendingResponse, error, mostly, operation, until

SALT, ITERATIONS = b"salt", 4096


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


def salted(password):
    return hashlib.pbkdf2_hmac("sha256", password.encode(), SALT, ITERATIONS)


def create_scram_user(client, host):
    """Returns the name of a user with the password PASSWORD, once that user can log in."""
    name = client.name("scram")
    upsertion = {"name": name, "mechanism": 1, "iterations": ITERATIONS, "salt": SALT}
    client.call("AlterUserScramCredentials", 0, upsertions=[{**upsertion, "salted_password": salted(PASSWORD)}])
    assert until(lambda: log_in_with_scram(client, host, name, PASSWORD, "") is None, 3), "the user cannot log in"
    return name


def log_in_with_scram(client, host, name, password, extensions):
    """Logs in from the address of the user `host` (RFC 5802). Returns the name of the error, if there is one."""
    with client.connect_to_sasl_port(host) as connection:

        def send(message):
            return PendingResponse(connection, "SaslAuthenticate", 2, {"auth_bytes": message.encode()}).read()

        PendingResponse(connection, "SaslHandshake", 1, {"mechanism": "SCRAM-SHA-256"}).read()
        first = f"n={name},r=nonce{extensions}"
        response = send(f"n,,{first}")
        if response.error_code:
            return error(response.error_code)
        challenge = response.auth_bytes.decode()
        last = f"c=biws,{challenge.split(',')[0]}"
        signed = f"{first},{challenge},{last}".encode()
        client_key, server_key = (
            hmac.digest(salted(password), key, "sha256") for key in (b"Client Key", b"Server Key")
        )
        signature = hmac.digest(hashlib.sha256(client_key).digest(), signed, "sha256")
        proof = bytes(one ^ other for one, other in zip(client_key, signature, strict=True))
        response = send(f"{last},p={b64encode(proof).decode()}")
        assert response.error_code or response.auth_bytes == b"v=" + b64encode(
            hmac.digest(server_key, signed, "sha256")
        )
        return error(response.error_code)
