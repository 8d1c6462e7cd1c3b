import socket

import pytest
from project import MACHINES, VERSION, Project, compile_program, run


@pytest.fixture(scope="session")
def binaries(tmp_path_factory):
    folder = tmp_path_factory.mktemp("binaries")
    return {name: compile_program(folder / name, name) for name in MACHINES}


@pytest.fixture(scope="session")
def reserved_port():
    """The port of the registry, which the charts name before it starts."""
    with socket.socket() as reservation:
        reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reservation.bind(("127.0.0.1", 0))
        yield reservation.getsockname()[1]


@pytest.fixture(scope="session")
def image(reserved_port):
    return f"127.0.0.1:{reserved_port}/owner/muster"


@pytest.fixture(scope="session")
def options(binaries, image):
    """The options of the workflow, for an owner whose name has a capital."""
    given = [f"--binary={file}" for file in binaries.values()]
    return ["--require-all", "--image", image.replace("owner", "Owner"), "--tag", f"v{VERSION}", *given]


@pytest.fixture(scope="session")
def release(tmp_path_factory, options):
    project = Project(tmp_path_factory.mktemp("release"))
    project.git("tag", f"v{VERSION}")
    run(project.release, *options)
    return project.out


@pytest.fixture
def project(tmp_path):
    return Project(tmp_path / "other sources")
