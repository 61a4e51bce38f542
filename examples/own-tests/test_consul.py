"""Tests of the cluster: it forms, stores a value, and grants a lock."""

from nomad_testkit.checks import ConsulAgents, Leader


def test_it_forms(nomad_cluster):
    nomad_cluster.require(Leader(), ConsulAgents(), within=60)


def test_it_stores_a_value(nomad_cluster):
    assert nomad_cluster.consul.put_key("greeting", "hello")
    assert nomad_cluster.consul.get_key("greeting") == b"hello"


def test_a_lock_has_one_holder(nomad_cluster):
    # .raw is python-consul2's client, for calls that the kit's client has no method for.
    consul = nomad_cluster.consul.raw
    first, second = consul.session.create(ttl=30), consul.session.create(ttl=30)
    assert consul.kv.put("lock", "first", acquire=first)
    assert not consul.kv.put("lock", "second", acquire=second)
    assert consul.kv.put("lock", "first", release=first)
