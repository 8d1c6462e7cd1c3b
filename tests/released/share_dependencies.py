"""Prepares the source of the previous release so that its build reuses the compiled dependencies of this one.

Usage: share_dependencies.py SOURCE

Cargo compiles a dependency again if its features differ, and unifies the features of all members of a workspace. So
this adds an empty member that has the dependencies of the current workspace. The released code does not use it.
It also replaces the optimization levels of dependencies with the current ones.
"""

import json
import re
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any


def dependencies(workspace: Path) -> list[dict[str, Any]]:
    """Those of all members that come from a registry."""
    output = subprocess.check_output(["cargo", "metadata", "--no-deps", "--format-version=1"], cwd=workspace)
    return [used for package in json.loads(output)["packages"] for used in package["dependencies"] if used["source"]]


source = Path(sys.argv[1])
released = {(used["name"], used["req"]) for used in dependencies(source)}
released_names = {name for name, _ in released}
tables: dict[str, dict[str, tuple[str, bool, set[str]]]] = {"dependencies": {}, "build-dependencies": {}}
for used in dependencies(Path.cwd()):
    # The release needs its own version, and cargo refuses two versions of a crate with a native library.
    if used["name"] in released_names and (used["name"], used["req"]) not in released:
        continue
    table = tables["build-dependencies" if used["kind"] == "build" else "dependencies"]
    _, defaults, features = table.get(used["name"], ("", False, set()))
    table[used["name"]] = (used["req"], defaults or used["uses_default_features"], features | set(used["features"]))

lines = ["[package]", 'name = "features"', 'edition = "2024"', "[lib]", 'path = "lib.rs"']
for title, table in tables.items():
    lines.append(f"[{title}]")
    for name, (version, defaults, features) in table.items():
        settings = f"default-features = {json.dumps(defaults)}, features = {json.dumps(sorted(features))}"
        lines.append(f'{name} = {{ version = "{version}", {settings} }}')

member = source / "features"
member.mkdir(exist_ok=True)
(member / "Cargo.toml").write_text("\n".join(lines) + "\n")
(member / "lib.rs").touch()
manifest = source / "Cargo.toml"
text = manifest.read_text().replace("members = [", 'members = ["features", ', 1)
profile = re.compile(r"^\[profile\.dev\.package\..*\]\n(?:.+\n)*", re.MULTILINE)
current_profiles = profile.findall(Path("Cargo.toml").read_text())
manifest.write_text("\n".join([profile.sub("", text), *current_profiles]))
shutil.copy("Cargo.lock", source)
