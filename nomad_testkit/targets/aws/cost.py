"""Estimate the hourly cost of a deployment on AWS: hosts, their disks and public addresses."""

import json
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

from nomad_testkit.errors import UsageError
from nomad_testkit.targets.aws import prices
from nomad_testkit.targets.aws.account import partition_of
from nomad_testkit.targets.aws.errors import AWS_ERRORS, describe_error
from nomad_testkit.targets.base import LaunchRequest

PRICE_LIST_REGION = "us-east-1"
"""The region whose endpoint has the price list of all regions (https://docs.aws.amazon.com/awsaccountbilling/latest/aboutv2/using-price-list-query-api.html)."""
LEFT_OUT = "without traffic, I/O, CPU credits and taxes"


@dataclass(frozen=True, slots=True)
class Price:
    """The price of one instance."""

    dollars: float
    """An hour."""
    source: str
    at_most: bool = False
    """Whether this is only an upper bound."""


@dataclass(frozen=True, slots=True)
class Estimate:
    """The cost of all hosts of a deployment."""

    hourly: float
    """In US dollars."""
    lines: tuple[str, ...]
    """Instances x type x price, for each group."""
    sources: tuple[str, ...]
    at_most: bool
    unknown: tuple[str, ...]
    """Instance types without a known price, which the sum leaves out."""

    def during(self, seconds: float) -> float:
        """Return the cost over some seconds."""
        return self.hourly * seconds / 3600

    def summary(self, seconds: float) -> str:
        """Return one line with the cost by the hour and up to a time limit.

        >>> Estimate(0.05, ("2 x t3.micro",), ("a table",), False, ()).summary(7200).partition(" (")[0]
        'estimated cost: 2 x t3.micro: 0.05 USD an hour, 0.10 USD in 2 h'
        """
        most = "at most " if self.at_most else ""
        sums = f"{most}{self.hourly:.2f} USD an hour, {most}{self.during(seconds):.2f} USD in {_span(seconds)}"
        unknown = f"; the price of {', '.join(self.unknown)} is unknown" if self.unknown else ""
        return f"estimated cost: {', '.join(self.lines)}: {sums}{unknown} ({'; '.join(self.sources)}; {LEFT_OUT})"


def _span(seconds: float) -> str:
    return f"{seconds / 3600:.3g} h" if seconds >= 1800 else f"{seconds / 60:.3g} min"


def estimate(launches: Sequence[LaunchRequest], price: Callable[[str, str], Price | None], *, region: str) -> Estimate:
    """Add up the cost of hosts, their disks and public addresses; `price` takes an instance type and a tenancy.

    Spot instances count with their maximum price.
    """
    hourly, lines, sources, unknown, at_most = 0.0, [], [], [], False
    factor = 1.0 if region == prices.REGION else prices.ELSEWHERE
    for launch in launches:
        if launch.spot_price:
            rate: Price | None = Price(launch.spot_price, "the spot price that the group bids", at_most=True)
        else:
            rate = price(launch.instance_type, launch.tenancy)
        what = f"{launch.count} x {launch.instance_type} ({launch.group})"
        if rate is None:
            unknown.append(launch.instance_type)
            lines.append(what)
        else:
            hourly += launch.count * rate.dollars
            lines.append(f"{what} x {rate.dollars:.4f}")
            sources.append(rate.source)
            at_most = at_most or rate.at_most
        month = sum(size * prices.VOLUMES.get(kind, max(prices.VOLUMES.values())) for kind, size in launch.volumes)
        hourly += launch.count * (factor * month / prices.HOURS_A_MONTH + prices.PUBLIC_ADDRESS * launch.public_address)
        at_most = at_most or (factor > 1 and bool(launch.volumes))
    return Estimate(
        hourly,
        tuple(lines),
        tuple(dict.fromkeys(sources)) or ("no price",),
        at_most,
        tuple(dict.fromkeys(unknown)),
    )


def refuse_above(budget: float | None, found: Estimate, seconds: float, *, source: str, time_source: str) -> None:
    """Raise UsageError if a deployment exceeds the budget, or if its cost is unknown."""
    if budget is None:
        return
    if found.unknown:
        raise UsageError(
            f"{source}: the price of {', '.join(found.unknown)} is unknown, so the budget of {budget:.2f} USD cannot "
            "be checked; expected an instance type in the price list (allow pricing:GetProducts), or no budget"
        )
    cost = found.during(seconds)
    if cost > budget:
        raise UsageError(
            f"{source}: found a budget of {budget:.2f} USD, but the estimate is {cost:.2f} USD for {seconds:g} s "
            f"({time_source}); expected {_up(cost):.2f} or more, fewer or smaller hosts, or at most "
            f"{seconds * budget / cost:.0f} s (--nomad-aws-max-time). {found.summary(seconds)}"
        )


def _up(dollars: float) -> float:
    return (int(dollars * 100) + 1) / 100


class Prices:
    """Looks up the prices of a region in AWS's price list, or else in the package's table."""

    def __init__(self, client: Callable[[str, str], Any], region: str, remark: Callable[[str], None]) -> None:
        self._client, self._region, self._remark = client, region, remark
        self._refused = False
        self._known: dict[tuple[str, str], Price | None] = {}

    def __call__(self, instance_type: str, tenancy: str) -> Price | None:
        """Return the price of an instance type, or None if it is unknown."""
        key = (instance_type, tenancy)
        if key not in self._known:
            self._known[key] = self._listed(*key) or from_table(instance_type, tenancy, self._region)
        return self._known[key]

    def _listed(self, instance_type: str, tenancy: str) -> Price | None:
        if self._refused or partition_of(self._region) != "aws":  # only this one has a price list in US dollars
            return None
        try:
            answer = self._client("pricing", PRICE_LIST_REGION).get_products(
                ServiceCode="AmazonEC2", Filters=_filters(instance_type, tenancy, self._region)
            )
            listed = [_dollars(json.loads(product)) for product in answer["PriceList"]]
        except AWS_ERRORS as error:
            self._refused = True
            self._remark(
                f"the price list could not be read; using the built-in table instead ({describe_error(error)})"
            )
            return None
        prices = [price for price in listed if price]
        return Price(max(prices), f"AWS's price list of {self._region}") if prices else None


def _filters(instance_type: str, tenancy: str, region: str) -> list[dict[str, str]]:
    wanted = {
        "instanceType": instance_type,
        "regionCode": region,
        "operatingSystem": "Linux",
        "preInstalledSw": "NA",
        "capacitystatus": "Used",
        "tenancy": {"dedicated": "Dedicated", "host": "Host"}.get(tenancy, "Shared"),
    }
    return [{"Type": "TERM_MATCH", "Field": field, "Value": value} for field, value in wanted.items()]


def _dollars(product: dict[str, Any]) -> float:
    """Return the hourly price of one product of the price list, or 0 if it has none."""
    terms = product.get("terms", {}).get("OnDemand", {}).values()
    prices = [price for term in terms for price in term.get("priceDimensions", {}).values()]
    hours = [float(price["pricePerUnit"].get("USD", 0)) for price in prices if price.get("unit") == "Hrs"]
    return max(hours, default=0.0)


def from_table(instance_type: str, tenancy: str, region: str) -> Price | None:
    """Look an instance type up in the package's table.

    >>> from_table("t3.micro", "default", "us-east-1").dollars
    0.0104
    """
    dollars = prices.INSTANCES.get(instance_type)
    if dollars is None or tenancy not in ("", "default"):
        return None
    source = f"nomad_testkit's table of {prices.REGION}, {prices.TAKEN_ON}"
    if region == prices.REGION:
        return Price(dollars, source)
    return Price(dollars * prices.ELSEWHERE, f"{prices.ELSEWHERE:g} times {source}", at_most=True)
