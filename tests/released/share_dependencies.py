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

source = Path(sys.argv[1])
metadata = json.loads(subprocess.check_output(["cargo", "metadata", "--no-deps", "--format-version=1"]))
tables: dict[str, dict[str, tuple[str, bool, set[str]]]] = {"dependencies": {}, "build-dependencies": {}}
for package in metadata["packages"]:
    for used in (used for used in package["dependencies"] if used["source"]):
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
# Releases up to 0.9.0 exclude the current version of this crate, although they compile with it.
text = text.replace('openidconnect = { version = "~4.0"', 'openidconnect = { version = "4"')
profile = re.compile(r"^\[profile\.dev\.package\..*\]\n(?:.+\n)*", re.MULTILINE)
current_profiles = profile.findall(Path("Cargo.toml").read_text())
manifest.write_text("\n".join([profile.sub("", text), *current_profiles]))
shutil.copy("Cargo.lock", source)

# Release 8638f01 has this unused dependency, for which cargo would compile tonic, tokio and rustls a second time.
generator = source / "proto/generate/Cargo.toml"
if generator.exists():
    generator.write_text(generator.read_text().replace("muster-proto-support.workspace = true\n", ""))

# Release 7696487 enables macros of actix-web that it does not use, for which cargo would compile that crate again.
if (source / "src/api/doctor").exists():
    unused = 'actix-web = { version = "4", default-features = false, features = ["macros"] }'
    manifest.write_text(manifest.read_text().replace(unused, 'actix-web = { version = "4", default-features = false }'))
