"""What the chart derives from `group.regions`."""

import pytest
from rendering import (
    REGIONS_GUIDE,
    VALUES,
    RenderError,
    content,
    guide_values,
    notes,
    render,
    rendered,
    server_pod,
    variables,
)

GUIDE_VALUES = guide_values("## The installation directory") | guide_values("### Write the installation", REGIONS_GUIDE)
PODS = ["muster-ap-0", "muster-eu-0", "muster-eu-1", "muster-us-0", "muster-us-1"]


def render_with(changes):
    return render(GUIDE_VALUES | {"region": "eu"}, flags=["--set", changes])


def members(objects):
    (config_map,) = (it for name, it in objects.items() if name.endswith("-members"))
    return dict(it.split("=") for it in content(config_map)["MUSTER_INITIAL_CLUSTER"].split(","))


def peer_services(objects):
    specs = [it["spec"] for it in objects.values() if it["kind"] == "Service"]
    return {pod: it for it in specs if (pod := it["selector"].get("statefulset.kubernetes.io/pod-name"))}


@pytest.mark.parametrize("region", ["eu", "us", "ap"])
def test_no_region_is_special(region):
    objects = render_with(f"region={region},restore.backup=latest")
    own = [pod for pod in PODS if f"-{region}-" in pod]
    assert members(objects) == {pod: f"{pod}.peers.example:31659" for pod in PODS}
    assert objects[f"StatefulSet/muster-{region}"]["spec"]["replicas"] == len(own)
    assert [pod for pod, spec in peer_services(objects).items() if spec["publishNotReadyAddresses"]] == own
    assert objects[f"Pod/muster-{region}-test"]["spec"]["containers"][0]["args"][-2:] == ["--voters", "5"]


def test_a_region_keeps_its_name_and_annotations_are_templates():
    assert "muster-1" in members(rendered("regions"))
    assert rendered("regions")["Service/muster-us-1"]["metadata"]["annotations"] == {
        "balancer.example/name": "us/muster-us-1/muster-us-1.peers.example",
        "external-dns.alpha.kubernetes.io/hostname": "muster-us-1.peers.example",
        "external-dns.kubernetes.io/hostname": "muster-us-1.peers.example",
    }


def test_direct_networks_and_observers():
    objects = render(VALUES["regions-direct"] | {"region": "sa"})
    assert not peer_services(objects)
    assert list(members(objects).values()) == [
        "muster-ap-0.ap.example:31659",
        "muster-eu-0.muster-eu-peers.enterprise.svc.eu.local:31659",
        "muster-us-0.muster-us-peers.enterprise.svc.us.local:31659",
    ]
    assert variables(objects)["MUSTER_ROLE"] == "observer"
    assert variables(objects)["MUSTER_PEER_ADDRESS"] == "$(MUSTER_NAME).muster-sa-peers.enterprise.svc.sa.local:31659"


def test_the_network_policy_admits_the_other_regions():
    assert "from" not in rendered("regions")["NetworkPolicy/muster-us"]["spec"]["ingress"][0]
    assert len(rendered("regions-direct")["NetworkPolicy/muster-eu"]["spec"]["ingress"][0]["from"]) == 2


@pytest.mark.parametrize(
    ("changes", "address", "has_own_ca"),
    [
        ("region=eu", "grpcs://muster.example:443", True),
        ("identity.host=a.example:8443", "grpcs://a.example:8443", True),
        ("sharedPort.tls.secretName=public", "grpcs://muster.example:443", False),
        ("sharedPort.tls.enabled=false", "grpc://muster.example:80", False),
        ("ingress.enabled=true,ingress.host=a.example,ingress.tls.secretName=a", "grpcs://a.example:443", False),
        ("group.joinAddress=grpcs://a.example:31650", "grpcs://a.example:31650", True),
    ],
)
def test_the_join_address(changes, address, has_own_ca):
    found = variables(render_with(changes))
    assert (found["MUSTER_AUTO_JOIN"], "MUSTER_JOIN_CA" in found) == (address, has_own_ca)


def test_the_grace_period_follows_the_wait():
    def times(objects):
        grace_period = server_pod(objects)["spec"]["terminationGracePeriodSeconds"]
        return variables(objects).get("MUSTER_SHUTDOWN_WAIT"), grace_period

    assert times(rendered("default")) == times(rendered("regions")) == ("2m", 180)
    assert times(render_with("settings.shutdown-wait=10m30s")) == ("10m30s", 690)
    assert times(render_with("settings.shutdown-wait=0")) == ("0", 60)


def test_a_change_of_other_regions_restarts_no_pod():
    objects = render_with("group.regions.us=null")
    assert len(members(objects)) == 3
    assert server_pod(objects) == server_pod(render_with("region=eu"))


def test_a_region_with_the_majority_causes_a_warning():
    values = GUIDE_VALUES | {"region": "us"}
    assert "WARNING" not in notes(values)
    growing = guide_values("### Go from one region to three", REGIONS_GUIDE)
    assert "loss of region eu, which has 3 of 5 voters" in notes(values | growing)


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ("region=", "entry in group.regions: ap, eu, us"),
        ("region=sa", "entry in group.regions: ap, eu, us"),
        ("replicas=5", "contradicts group.regions.eu"),
        ("role=observer", "contradicts group.regions.eu"),
        ("group.regions.ap.replicas=2", "has 6 voters"),
        ("group.regions.ap.replicas=7", "has 11 voters"),
        ("group.regions.sa.name=a", "replicas"),
        ("group.regions.ap.name=muster-us", "the same name"),
        ("group.regions.South.replicas=2", "set group.regions.South.name"),
        ("group.peerDomain=", "set group.peerDomain"),
        ("sharedPort.enabled=false", "or group.joinAddress"),
        ("peerTLS.certManager.enabled=true", "the same CA"),
        ("networkPolicy.egress.enabled=true", "networkPolicy.peers"),
        ("settings.shutdown-wait=120", "must be a duration"),
    ],
)
def test_wrong_values_are_rejected(changes, message):
    with pytest.raises(RenderError, match=message):
        render_with(changes)
