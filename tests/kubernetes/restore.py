"""The way of the guide: from an empty namespace to a group, through the loss of all volumes, and back."""

from network import until
from release import Members, Release
from rendering import guide_values

PODS = [f"muster-{ordinal}" for ordinal in range(3)]


def restore_after_losing_all_volumes(node):
    release = Release(node, "restore", "helm")
    node.without_tmp.add(release.namespace)
    release.create_secrets()
    values = guide_values("### Backups on a volume")
    values["backup"]["schedule"] = "@every 3s"
    release.upgrade(
        **values | {"image": {"tag": "current"}},
        license={"key": {"value": release.license}, "publicKeys": [release.public_key]},
        settings={"promote-after": "1s", "drain-delay": "1s"},
        upgrade={"minReadySeconds": 0},
    )
    host = "pach-enterprise.restore.svc.cluster.local"
    Members(release, host, count=2).stop_and_check()
    lost = release.wait_voters(3)["group"]
    claim = release.kubectl("get", "pvc", values["backup"]["existingClaim"], "--output", "jsonpath={.metadata.uid}")

    def backups():
        return {it for it in (node.network.folder / claim).iterdir() if it.name.startswith("muster-")}

    # The first new one may have been started before the registrations.
    earlier = backups()
    until("two further backups", lambda: len(backups() - earlier) >= 2)
    assert b"member-1" not in max(backups()).read_bytes()

    before = [release.pod(name) for name in PODS]
    release.lose_volumes(*PODS)
    for name, old in zip(PODS, before):
        until(f"the next pod {name}", lambda name=name, old=old: release.pod(name) is not old)
    until("the refusal to start empty", lambda: any("no empty group" in release.log(name) for name in PODS))
    assert not any(release.pod(name).is_ready or release.pod(name).exit_codes for name in PODS)

    # A wrong name creates no group either, and can be corrected.
    release.start_upgrade(restore={"backup": max(backups()).name.replace("muster-2", "muster-1", 1)})
    assert "Kubernetes lists no ready replica" in release.log("muster-upgrade-check")
    until("the failed restore", lambda: "there is no backup" in release.log("muster-2"))

    release.upgrade(restore={"backup": "latest"})
    assert release.attempt(*release.command("status")).returncode == 7, "in quarantine"
    until("the end of the quarantine", lambda: release.attempt(*release.command("restore", "confirm")).returncode == 0)
    restored = release.wait_voters(3)["group"]
    assert restored != lost
    assert "member-1" in release.run(*release.command("fleet", "list"))
    release.test()
    assert sum("backup restored" in pod.sandbox.log.read_text() for pod in node.pods_of("restore")) == 1
    release.stop()
