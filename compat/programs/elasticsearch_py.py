"""elasticsearch (PyPI) on the search ports: every node must find exactly what was produced."""

import json
import os

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic
from elasticsearch import BadRequestError, Elasticsearch

NODES = os.environ["SEARCH"].split(",")
TOPIC = "compat-search-py"
COUNT = 300


def document(i):
    status = "failed" if i % 3 == 0 else "paid"
    return {"n": i, "status": status, "user": {"name": f"user {i % 7}"}, "note": f"order number {i}"}


def produce():
    admin = AdminClient({"bootstrap.servers": os.environ["BOOTSTRAP"]})
    topic = NewTopic(TOPIC, 3, 3)
    for created in admin.create_topics([topic]).values():
        created.result(30)
    producer = Producer({"bootstrap.servers": os.environ["BOOTSTRAP"], "enable.idempotence": True})
    for i in range(COUNT):
        producer.produce(TOPIC, json.dumps(document(i)), key=f"key-{i % 5}")
    assert producer.flush(30) == 0


def assert_refused(name, request, **arguments):
    try:
        request(index=TOPIC, **arguments)
    except BadRequestError as error:
        assert f"[{name}]" in str(error), error
    else:
        raise SystemExit(f"{name} was accepted")


def judge(client):
    assert client.ping()
    assert client.info()["version"]["number"].startswith("8.")
    assert client.cluster.health(wait_for_status="green", timeout="10s")["status"] == "green"
    assert client.indices.exists(index=TOPIC) and not client.indices.exists(index="nope")
    assert client.count(index=TOPIC)["count"] == COUNT
    everything = client.search(index=TOPIC, size=COUNT, sort=[{"n": "asc"}], track_total_hits=True)
    sources = [hit["_source"] for hit in everything["hits"]["hits"]]
    assert sources == [document(i) for i in range(COUNT)], "the documents differ from the produced ones"
    assert everything["hits"]["total"] == {"value": COUNT, "relation": "eq"}
    assert everything["_shards"]["failed"] == 0

    failed = [i for i in range(COUNT) if i % 3 == 0]
    answer = client.search(
        index=TOPIC,
        query={"bool": {"must": [{"match": {"status": "failed"}}], "filter": [{"range": {"n": {"gte": 150}}}]}},
        size=0,
    )
    late = [i for i in failed if i >= 150]
    assert answer["hits"]["total"]["value"] == len(late)

    phrase = client.search(
        index="compat-search-p*",
        query={"match_phrase": {"note": "number 42"}},
        highlight={"fields": {"note": {}}},
        source=["note"],
    )
    (hit,) = phrase["hits"]["hits"]
    assert hit["_source"] == {"note": "order number 42"}
    assert "<em>number 42</em>" in hit["highlight"]["note"][0], hit
    for q in ("note:numb*", "status:paid OR status:failed", "n:[0 TO 299]", "_exists_:user.name", "_timestamp:>now-1h"):
        assert client.count(index=TOPIC, q=q)["count"] == COUNT, q
    assert client.count(index=TOPIC, query={"ids": {"values": [hit["_id"]]}})["count"] == 1

    assert_refused("wat", client.search, query={"wat": {}})
    assert_refused("aggs", client.search, aggs={"mean": {"avg": {"field": "n"}}})
    assert_refused("_msearch", client.msearch, searches=[{}, {}])
    assert_refused("_doc", client.get, id=hit["_id"])
    assert_refused("_mapping", client.indices.get_mapping)
    assert_refused("_cat", client.cat.indices)


produce()
for node in NODES:
    with Elasticsearch(node, request_timeout=20) as client:
        judge(client)
    print(node, COUNT, "records, found and counted")
