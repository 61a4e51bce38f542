"""What a failed result says about its error and its hosts."""

from dataclasses import replace

from nomad_testkit.errors import DeployError
from nomad_testkit.results.of_errors import failures_of, with_results
from nomad_testkit.results.result import CHECK, FAILED, FINDING, Result
from nomad_testkit.results.values import located

PLACES = {"web": "web", "web-0": "web", "web-1": "web"}
FOUND = Result(FINDING, "swap", FAILED, values=("is on",), hosts=("web-0",))


def test_a_failure_on_no_known_host_keeps_the_values_that_an_acceptance_has_to_cover() -> None:
    assert located(replace(FOUND, hosts=("gone-0",)), PLACES).values == ("is on",)


def test_a_finding_that_became_a_regression_does_not_count_its_hosts() -> None:
    assert located(FOUND, PLACES).values == ("on 1 of web: is on",)
    assert located(replace(FOUND, is_loss=True), PLACES).values == ("on some of web: is on",)


def test_an_error_around_failed_checks_says_what_they_were_for() -> None:
    check = Result(CHECK, "NodesReady", FAILED, "1 of 2 clients is ready", is_one_of_several=True)
    inner, outer = with_results(DeployError("2 checks failed"), [check]), DeployError("the cluster did not heal")
    outer.__cause__ = inner
    assert [one.cause for one in failures_of(inner, "test")] == ["1 of 2 clients is ready"]
    assert [one.cause for one in failures_of(outer, "test")] == ["the cluster did not heal"]
