"""This test needs no pods: the validation of all values."""

import json

from rendering import CUSTOM_APIS, VALUES, render


def test_all_values_are_valid(release):
    """The API server validates more than the schemas do, including the restricted Pod Security Standard."""
    release.kubectl("label", "namespace", release.namespace, "pod-security.kubernetes.io/warn=restricted")
    release.kubectl("create", "serviceaccount", VALUES["company"]["hooks"]["serviceAccountName"])
    objects = [it for values in VALUES.values() for it in render(values).values()]
    for it in objects:
        it["metadata"]["namespace"] = release.namespace

    builtin = {json.dumps(it) for it in objects if it["apiVersion"] not in CUSTOM_APIS}
    done = release.attempt("kubectl", "create", "--dry-run=server", "-f", "-", text="\n".join(builtin))
    # The values have placeholders instead of certificates.
    assert (done.returncode, done.stderr) == (0, "Warning: tls: failed to find any PEM data in certificate input\n")
