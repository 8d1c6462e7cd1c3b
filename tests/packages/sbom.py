"""Validates an SBOM against the CycloneDX schema, and compares it with its binary: sbom.py SBOM BINARY"""

import hashlib
import json
import re
import sys
from pathlib import Path

from cyclonedx.schema import SchemaVersion
from cyclonedx.validation.json import JsonStrictValidator
from license_expression import get_spdx_licensing

text, binary = Path(sys.argv[1]).read_text(), Path(sys.argv[2]).read_bytes()
validator = JsonStrictValidator(SchemaVersion.V1_6)
error = validator.validate_str(text)
assert error is None, error
assert validator.validate_str(text.replace('"library"', '"other"', 1)), "the validator accepts everything"

sbom = json.loads(text)
muster, components = sbom["metadata"]["component"], sbom["components"]
assert muster["hashes"][0]["content"] == hashlib.sha256(binary).hexdigest()
references = {component["bom-ref"] for component in [muster, *components]}
assert {entry["ref"] for entry in sbom["dependencies"]} == references
assert {used for entry in sbom["dependencies"] for used in entry["dependsOn"]} == references - {muster["bom-ref"]}

spdx = get_spdx_licensing()
for component in components:
    # The library does not know the operator "+" (or later).
    spdx.parse(component["licenses"][0]["expression"].replace("+", ""), validate=True)
    assert component["name"].startswith("muster-") or component["purl"] and component["hashes"], component

# The binary has the source paths of its crates, for panic messages.
linked = {name.decode() for name in re.findall(rb"/registry/src/[^/\0]+/([\w.+-]+)/src/", binary)}
# Only a build with the tests has this lexer, because tests/workspace-hack enables the text format of prost-reflect.
linked = {name for name in linked if not name.startswith("logos-")}
listed = {f"{component['name']}-{component['version']}" for component in components}
assert len(linked) > 100, linked
assert linked <= listed, f"not in the SBOM: {sorted(linked - listed)}"
assert not {"expect-test", "bolero", "protox", "syn"} & {component["name"] for component in components}
print(f"the SBOM is valid: {len(components)} components, among them all {len(linked)} that the binary names")
