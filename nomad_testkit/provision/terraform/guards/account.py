"""Keep a configuration's AWS providers in the account that was checked.

A ``provider`` block can name a profile or a role, and so lead to another account. There a run would create, tag and
destroy resources that nobody confirmed. The AWS provider itself refuses every account that `allowed_account_ids` lacks.
"""

from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from nomad_testkit.errors import ExampleError
from nomad_testkit.hcl.syntax import expression, literal
from nomad_testkit.provision.terraform.config.providers import Provider, configured_providers
from nomad_testkit.provision.terraform.overrides import write_override

_ALLOWED, _FORBIDDEN = "allowed_account_ids", "forbidden_account_ids"
_NO_ACCOUNT = "000000000000"


def guard_account(directory: Path, account: str) -> None:
    """Limit the AWS providers of a configuration, whose modules are installed, to one account.

    Override files say so, in the root and in each module that configures a provider. Raise ExampleError if a provider
    excludes this account by a literal list; with any other expression, the provider itself refuses.
    """
    for folder, providers in configured_providers(directory):
        limits: dict[str, list[dict[str, Any]]] = {}
        for provider in providers:
            limit: dict[str, Any] = {_ALLOWED: _limit(folder, provider, account)}
            limit |= {_FORBIDDEN: None} if _FORBIDDEN in provider.arguments else {}  # the provider takes only one
            limits.setdefault(provider.name, []).append(limit | ({"alias": provider.alias} if provider.alias else {}))
        write_override(folder, "account", {"provider": limits})


def unlimited_providers(plan: Mapping[str, Any], directory: Path, account: str) -> Iterator[str]:
    """Yield the AWS providers that a plan configures without the limit: Terraform's own reading decides."""
    computed = {
        (provider.name, provider.alias)
        for folder, providers in configured_providers(directory)
        for provider in providers
        if isinstance(_limit(folder, provider, account), str)
    }
    for key, provider in plan.get("configuration", {}).get("provider_config", {}).items():
        arguments = provider.get("expressions", {})
        # One without arguments uses the credentials that were checked.
        if provider.get("full_name", f"/{provider['name']}").endswith("/aws") and arguments:
            limit = arguments.get(_ALLOWED)
            is_computed = limit is not None and (provider["name"], provider.get("alias", "")) in computed
            if not is_computed and (limit or {}).get("constant_value") != [account]:
                yield key


def _limit(folder: Path, provider: Provider, account: str) -> list[str] | str:
    """Return the accounts that a provider may use: the one that was checked, unless the user's own lists exclude it."""
    conditions = []
    for name in (_ALLOWED, _FORBIDDEN):
        if not (value := provider.arguments.get(name)):
            continue
        if "${" in str(value):
            ids = f"compact(flatten([{expression(value)}]))"
            allows = f'contains(coalescelist({ids}, ["{account}"]), "{account}")'
            conditions.append(allows if name == _ALLOWED else f'!contains({ids}, "{account}")')
        elif (account in map(str, literal(value))) != (name == _ALLOWED):
            raise ExampleError(
                f"{folder.name}: the provider {provider.name!r} has {name} = {expression(value)}; expected a list "
                f"{'with' if name == _ALLOWED else 'without'} {account!r}, the account of the target"
            )
    return f'${{[{" && ".join(conditions)} ? "{account}" : "{_NO_ACCOUNT}"]}}' if conditions else [account]
