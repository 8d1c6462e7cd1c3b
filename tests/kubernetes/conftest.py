"""The fixtures of the tests that need a cluster."""

import contextlib
import secrets
import signal

import pytest

pytest.register_assert_rewrite("guide", "release", "members")

import guide
from provider import Provider
from release import Release
from rendering import guide_values, load

from cluster import MUSTER, VERSION, Cluster


@pytest.fixture(scope="session")
def cluster(tmp_path_factory):
    cluster = Cluster(tmp_path_factory.mktemp("cluster"))
    cluster.load_image(MUSTER, VERSION, "next")
    return cluster


@pytest.fixture(scope="session")
def provider(cluster):
    with Provider(cluster.own_address(), cluster.folder) as provider:
        yield provider
        provider.shutdown()


@pytest.fixture(scope="session")
def shared_release(cluster, provider):
    with contextlib.closing(Release(cluster, guide.NAMESPACE)) as release:
        guide.write_files(release, provider)
        try:
            guide.install(release, guide.commands(guide.INSTALL, guide.START))
            release.values = load(release.read(guide.VALUES))
            assert release.values == guide_values("## The installation directory")
            release.kubectl("config", "set-context", "--current", "--namespace", release.namespace)
        except AssertionError as error:
            error.add_note(release.describe())
            raise
        yield release


@pytest.fixture
def installation(shared_release):
    """The one running installation of the guide, which each test must leave healthy."""
    if shared_release.has_failed:
        pytest.skip("an earlier test of this installation has failed")
    return shared_release


@pytest.fixture
def release(cluster):
    """A release that is not installed yet, in a new namespace."""
    with contextlib.closing(Release(cluster, f"test-{secrets.token_hex(3)}")) as release:
        release.create_namespace()
        yield release


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    """Adds the pods and their logs to the report of a failure, before the namespace is deleted."""
    report = yield
    if report.failed and report.when == "call":
        releases = {fixture for fixture in item.funcargs.values() if isinstance(fixture, Release)}
        for failed in releases:
            failed.has_failed = True
            report.sections.append(("pods", failed.describe()))
    return report


def pytest_configure():
    # After SIGTERM, the fixtures still delete their namespaces.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
