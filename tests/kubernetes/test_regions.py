"""One group follows the guide on regions through three clusters. Each test continues where the previous one ended."""

import json
import random
import time
from concurrent.futures import ThreadPoolExecutor

import grpc
import guide
import pytest
import yaml
from members import Members
from provider import Provider
from regions import REGIONS, ROUTER, S3_ENDPOINT, Cloud
from release import SERVERS, TIMEOUT, Release, identities
from rendering import REGIONS_GUIDE, guide_values, load

from cluster import until

INSTALL = "### Install in three clusters"
UPGRADE = "### Upgrade all regions"
UNINSTALL = "### Uninstall a region"
GROW = "### Go from one region to three"


class Group(Release):
    """The releases of all regions, which share a directory and a values file. The current context is `eu`."""

    def __init__(self, cloud):
        super().__init__(cloud, guide.NAMESPACE)
        self.cloud = cloud
        self.certificate = "installation/tls/muster-eu-0/api.crt"

    @property
    def regions(self):
        return self.values["group"]["regions"]

    def attempt_in(self, regions, heading):
        """Runs the commands of a section in these regions at once."""
        self.write(guide.VALUES, yaml.dump(self.values))
        script = "\n".join(guide.commands(heading, REGIONS_GUIDE))
        print(f"\n{time.strftime('%X')} {heading}: {', '.join(regions)}", end="", flush=True)
        with ThreadPoolExecutor() as pool:
            return list(pool.map(lambda it: self.attempt("env", f"region={it}", "bash", "-ec", script), regions))

    def follow(self, heading, *regions):
        for done in self.attempt_in(regions or self.regions, heading):
            assert done.returncode == 0, done.stdout + done.stderr

    def change_members(self, heading):
        (step,) = guide.commands(heading, REGIONS_GUIDE)
        self.run(*self.command(*step.split()[1:]))

    def command(self, *arguments):
        return self.command_in(f"{self.regions['eu'].get('name', 'muster-eu')}-0", *arguments)

    def pods(self, *regions):
        path = "pods?labelSelector=app.kubernetes.io/component=server"
        return [pod for it in regions or REGIONS for pod in self.cloud.clusters[it].request(path)["items"]]

    def uids(self):
        return {pod["metadata"]["uid"] for pod in self.pods()}

    def wait_rollout(self, *regions):
        for region in regions or self.regions:
            self.kubectl("--context", region, "rollout", "status", "statefulset", TIMEOUT)

    def wait_healthy(self):
        """Waits until exactly the pods of the values are the voters of one group, and returns it."""
        self.wait_rollout()
        count = sum(it["replicas"] for it in self.regions.values())

        def settled():
            status = json.loads(self.attempt(*self.command("replica", "list", "-o", "json")).stdout or "{}")
            is_complete = [it["voter"] for it in status.get("replicas", [])] == [True] * count
            return is_complete and status["health"] == "healthy" and status

        return until(f"{count} voters", settled)

    def back_up(self):
        self.run(*self.command("backup", "run", "--to", self.values["backup"]["to"]))

    def destroy(self, *regions):
        """As in a disaster, the pods get no time to wait for their turn."""
        for region in regions:
            self.kubectl("--context", region, "delete", "statefulset", "--all", "--cascade=orphan")
            self.kubectl("--context", region, "delete", "pods", SERVERS, "--now", TIMEOUT)
        self.follow(UNINSTALL, *regions)

    def describe(self):
        text = ""
        for region in REGIONS:
            self.kubectl("config", "use-context", region)
            text += f"\n{region}:\n{super().describe()}"
        return text


class RoamingMembers(Members):
    """They try another region only if they cannot connect. The time limit is too short to outlast a lost quorum."""

    def __init__(self, group):
        super().__init__(group, guide.HOST, timeout=10)

    def connect(self):
        addresses = [it.proxy for it in self.release.cloud.clusters.values() if it.proxy]
        *first, last = random.sample(addresses, len(addresses))
        for address in first:
            channel = self.release.channel(self.host, f"{address}:443")
            ready = grpc.channel_ready_future(channel)
            try:
                ready.result(timeout=2)
                return channel
            except grpc.FutureTimeoutError:
                ready.cancel()
                channel.close()
        return self.release.channel(self.host, f"{last}:443")

    # A connection cannot move to another region.
    send_on_one_connection = Members.send_on_new_connections


def is_ready(pod):
    return any(it["ready"] for it in pod["status"].get("containerStatuses", []))


@pytest.fixture(scope="module")
def group(tmp_path_factory):
    with Cloud(tmp_path_factory.mktemp("regions")) as cloud:
        cloud.start()
        provider = cloud.enter_context(Provider(ROUTER, cloud.folder))
        cloud.callback(provider.shutdown)

        group = Group(cloud)
        guide.write_files(group, provider)
        group.write("s3.env", "AWS_ACCESS_KEY_ID=made-up\nAWS_SECRET_ACCESS_KEY=made-up\n")
        guide.run(group, *guide.commands("### Write the installation", REGIONS_GUIDE))
        # Each cluster has only one node.
        group.values = load(group.read(guide.VALUES)) | {"nodeSpread": "preferred"}
        group.values["backup"]["s3"] |= {"endpoint": S3_ENDPOINT, "region": "eu-west-1"}
        group.values["backup"]["schedule"] = "0 */6 * * *"
        del group.values["upgrade"]
        yield group


def test_two_commands_install_a_region(group):
    assert len(guide.commands(INSTALL, REGIONS_GUIDE)) == 2
    for region in ("us", "ap", "eu"):
        group.follow(INSTALL, region)
    group.test()
    group.wait_healthy()
    assert "region ap: yes; region eu: yes; region us: yes" in group.run(*group.command("replica", "list"))
    RoamingMembers(group).register()


def test_all_releases_are_upgraded_at_once(group):
    before = group.wait_healthy()
    group.values["image"]["tag"] = "next"
    with RoamingMembers(group), ThreadPoolExecutor() as pool:
        upgrade = pool.submit(lambda: (group.follow(UPGRADE), group.wait_rollout()))
        while not upgrade.done():
            assert sum(map(is_ready, group.pods())) >= 3
            time.sleep(0.5)
        upgrade.result()
        assert identities(group.wait_healthy()) == identities(before)
    assert all(pod["spec"]["containers"][0]["image"].endswith(":next") for pod in group.pods())


def test_a_wrong_value_breaks_one_pod_and_is_corrected(group):
    before = group.uids()
    with RoamingMembers(group):
        group.values["backup"]["s3"]["existingSecret"] = "misspelled"
        # Shorter than the default, but longer than an unused lease lasts.
        group.values["upgrade"] = {"timeout": "50s"}
        results = group.attempt_in(REGIONS, UPGRADE)
        assert sorted(it.returncode for it in results) == [0, 1, 1], results
        assert sum(map(is_ready, group.pods())) == 4

        group.values["backup"]["s3"]["existingSecret"] = "muster-environment"
        del group.values["upgrade"]
        group.follow(UPGRADE)
        group.wait_healthy()
    assert len(before - group.uids()) == 1


def test_the_correction_of_a_regions_only_pod_frees_the_lease(group):
    with RoamingMembers(group):
        group.values["backup"]["s3"]["existingSecret"] = "misspelled"
        group.follow(UPGRADE, "ap")
        until("the broken pod", lambda: not any(map(is_ready, group.pods("ap"))))

        # The check of this release reaches no replica, so it cannot renew the lease.
        group.values["backup"]["s3"]["existingSecret"] = "muster-environment"
        group.follow(UPGRADE)
        group.wait_healthy()


def test_pods_are_evicted_in_all_regions(group):
    before = group.uids()
    with RoamingMembers(group):
        # No evicted pod can return, so the quorum holds only if one of them waits.
        for region in REGIONS:
            group.kubectl("--context", region, "cordon", "test-node")
        for region in REGIONS:
            pod = f"muster-{region}-0"
            eviction = json.dumps({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}})
            path = f"/api/v1/namespaces/{group.namespace}/pods/{pod}/eviction"
            group.kubectl("--context", region, "create", "--raw", path, "-f", "-", text=eviction)
        until("the end of the first pod", lambda: before - group.uids())
        time.sleep(20)
        assert len(before & group.uids()) >= 3

        for region in REGIONS:
            group.kubectl("--context", region, "uncordon", "test-node")
        until("three new pods", lambda: len(group.uids() - before) == 3)
        group.wait_healthy()


def test_the_first_region_is_reinstalled_during_a_partition(group):
    group_id, replicas = identities(group.wait_healthy())
    with RoamingMembers(group):
        # Helm would also delete the load balancers, and with them the requests in progress.
        group.kubectl("scale", "statefulset/muster-eu", "--replicas=0")
        until("the end of the pods", lambda: not group.pods("eu"))
        group.kubectl("delete", "namespace", group.namespace, TIMEOUT)
        # Backups would prevent an empty group, too.
        group.cloud.empty_bucket()
        with group.cloud.partition("eu"):
            group.follow(INSTALL, "eu")
            until("the start of the pods", lambda: group.log("muster-eu-0") and group.log("muster-eu-1"))
            time.sleep(30)
            assert not any(map(is_ready, group.pods("eu")))
        group.wait_rollout("eu")
        # The group is degraded while its newest backup is missing.
        group.back_up()
        rejoined_id, rejoined = identities(group.wait_healthy())
    assert (rejoined_id, len(set(rejoined) - set(replicas))) == (group_id, 2)


def restore(group, regions):
    lost = group.wait_healthy()["group"]
    group.back_up()
    group.destroy(*group.regions)

    group.values["group"]["regions"] = regions
    group.follow("### Restore all regions")
    group.end_quarantine()
    assert group.wait_healthy()["group"] != lost
    with RoamingMembers(group):
        group.test()


def test_a_backup_is_restored_as_one_group(group):
    restore(group, group.regions)


def test_a_backup_is_restored_without_a_lost_region(group):
    restore(group, {"eu": {"replicas": 2}, "us": {"replicas": 1}})


def test_one_region_becomes_three(group):
    group.destroy(*group.regions)
    group.cloud.empty_bucket()
    del group.values["group"]
    group.write(guide.VALUES, yaml.dump(group.values))
    group.create_secrets()
    group.start_upgrade()
    group.wait_rollout("eu")

    group.values |= guide_values(GROW, REGIONS_GUIDE)
    with RoamingMembers(group).register():
        group.follow(UPGRADE, "eu")
        group.wait_rollout("eu")
        group.follow(INSTALL, "us")
        group.test()

        group.regions["eu"]["replicas"] = 2
        group.regions["ap"] = {"replicas": 1}
        group.follow(INSTALL, "ap")
        group.wait_rollout("ap")

    # A removed replica fails the requests that it is handling.
    group.change_members(GROW)
    group.follow(UPGRADE)
    with RoamingMembers(group):
        group.wait_healthy()


def test_a_region_is_retired(group):
    group.change_members("### Retire a region")
    group.follow(UNINSTALL, "us")
    del group.regions["us"]
    before = group.uids()
    with RoamingMembers(group):
        group.follow(UPGRADE)
        group.wait_healthy()
    assert group.uids() == before
