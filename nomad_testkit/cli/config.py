"""Show the effective settings and their sources."""

import click

from nomad_testkit.cli.group import answer, columns, json_option, main
from nomad_testkit.settings import RENAMED, refuse_mistakes
from nomad_testkit.settings.ini_files import INI_ONLY
lazy from nomad_testkit.plugin.asking import configuration
lazy from nomad_testkit.plugin.session import ini_files_of, load_settings, mistakes_in


@main.group()
def config() -> None:
    """Show the settings."""


@config.command(short_help="Show the effective settings and their sources.")
@click.option("--all", "with_defaults", is_flag=True, help="Include the defaults.")
@json_option
def show(with_defaults: bool, as_json: bool) -> None:
    """Show the settings that pytest would use in this directory, and the source of each value.

    An environment variable overrides the ini file, and an option in addopts overrides both. Secrets are not
    shown. The exit code is 2 if a run would refuse a key or a variable.
    """
    ini = ini_files_of(session := configuration())
    settings = load_settings(session)
    rows = [row for row in settings.described() if with_defaults or row["source"] != "default"]
    for key, (texts, file) in ((key, ini.get(key)) for key in INI_ONLY):
        rows += [{"name": INI_ONLY[key].name, "value": text, "source": f"{key} in {file.name}"} for text in texts]
    files = [str(file) for file in ini.files if file.exists()]
    shown = [["SETTING", "VALUE", "SOURCE"]]
    # Scripts read the JSON, so a renamed setting keeps its old name there.
    shown += [[RENAMED.get(row["name"], row["name"]), row["value"], row["source"]] for row in rows]
    nothing = "no setting differs from its default; `nomad-testkit config show --all` lists the defaults"
    lines = [*(f"ini file: {file}" for file in files), columns(shown) if rows else nothing]
    answer({"ini_file": next(iter(files), None), "settings": rows}, "\n".join(lines), as_json=as_json)
    refuse_mistakes(mistakes_in(session))
