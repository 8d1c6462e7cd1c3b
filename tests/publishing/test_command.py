"""The checks of deploy/release, and what it leaves behind."""

import os
import shutil
import signal
import subprocess
from pathlib import Path

import pytest
from project import FOREIGN, MACHINES, NATIVE, ROOT, VERSION, attempt, compile_program, contents, failure, run


def replace_programs(folder, **scripts):
    """A PATH in which these programs are shell scripts, or with None are missing."""
    folder.mkdir()
    for directory in map(Path, os.get_exec_path()):
        for program in directory.glob("*"):
            if program.name not in scripts and not (folder / program.name).is_symlink():
                (folder / program.name).symlink_to(program)
    for name, script in scripts.items():
        if script:
            (folder / name).write_text(f"#!/bin/sh\n{script}\n")
            (folder / name).chmod(0o755)
    return folder


def toolchain(folder, build, targets):
    """A PATH in which Rust has these targets, and `cargo rustc` runs a script."""
    for name in targets:
        (folder / f"{MACHINES[name]}-unknown-linux-gnu").mkdir()
    return replace_programs(
        folder / "bin",
        cargo=f'[ "$1" = rustc ] || PATH="{os.environ["PATH"]}" exec cargo "$@"\n{build}',
        rustc=f'echo "{folder}/$4"',
    )


def test_the_versions_of_this_repository_agree():
    assert run(ROOT / "deploy/release", "--check").startswith("all versions are ")


def test_compiling_elsewhere_gives_the_same_bytes(project, release, binaries, image, tmp_path):
    build = f"""
        until [ "$1" = --target ]; do shift; done
        mkdir -p "target/$2/release" && cd "target/$2/release" || exit
        case $2 in x86_64-*) cp {binaries["amd64"]} muster ;; *) cp {binaries["arm64"]} muster ;; esac
        echo "$RUSTFLAGS $CARGO_TARGET_{MACHINES[FOREIGN].upper()}_UNKNOWN_LINUX_GNU_LINKER" >flags"""
    path = toolchain(tmp_path, build, MACHINES)
    run("chmod", "-R", "go=", project.root)
    command = ["sh", "-c", 'umask 077 && exec "$@"', "sh", project.release, "--image", image, "--out", "new/folder"]
    run(*command, cwd=tmp_path, PATH=path, TZ="Asia/Tokyo", CARGO_TARGET_DIR="target")
    assert (tmp_path / "new/folder/SHA256SUMS").read_text() == (release / "SHA256SUMS").read_text()
    flags = (project.root / f"target/{MACHINES[FOREIGN]}-unknown-linux-gnu/release/flags").read_text()
    assert "+crt-static" in flags and flags.endswith(f" {MACHINES[FOREIGN]}-linux-gnu-gcc\n")


@pytest.mark.parametrize(
    ("file", "key"),
    [
        ("deploy/helm/muster/Chart.yaml", "version"),
        ("deploy/helm/muster-agent/Chart.yaml", "appVersion"),
    ],
)
def test_another_version_in_a_file_is_refused(project, options, file, key):
    project.edit(file, f"^({key}.*)-rc.1", r"\1")
    assert f"{key} in {file} is 7.8.9, but" in failure(project.release, *options)
    assert not project.out.parent.exists()


def test_a_tag_must_name_the_version_and_these_sources(project):
    check = [project.release, "--check", "--tag", f"v{VERSION}"]
    run(*check)
    assert f"needs the tag v{VERSION}" in failure(project.release, "--check", "--tag", "v7.8.9")
    project.git("tag", "v1.0.0")
    assert "the tag is v1.0.0" in failure(project.release, "--check")
    project.commit()
    project.git("tag", "--annotate", "--message", "Release", f"v{VERSION}")
    run(*check)
    (project.root / "deploy/helm/muster/notes").touch()
    assert "uncommitted changes" in failure(*check)
    project.commit()
    assert "at another commit" in failure(*check)
    run(project.release, "--check")


def test_wrong_options_are_named(project, binaries):
    for arguments, message in [
        (["--image", "muster"], "must be a registry and a path"),
        (["--image", "images.example/muster:1.0"], "without a tag"),
        (["--image", "https://images.example/muster"], "must be a registry and a path"),
        (["--tag", "--require-all"], "--tag needs a value"),
        (["--out"], "--out needs a value"),
        (["--binary", "absent"], "absent is not a file"),
        (["--binary", project.release], "is not a Linux binary"),
        (["--binary", binaries["arm64"]] * 2, "both for arm64"),
        (["--push"], "unknown option --push"),
    ]:
        assert message in failure(project.release, "--check", *arguments)


def test_all_missing_tools_are_reported_at_once(project, options, tmp_path):
    emulator = f"qemu-{MACHINES[FOREIGN]}"
    path = replace_programs(tmp_path / "bin", helm=None, rpmbuild=None, **{emulator: None})
    errors = failure(project.release, *options, "--ca-certificates", os.devnull, PATH=path)
    for line in ["helm: install", "rpmbuild: install rpm", f"{emulator}: install qemu-user", "CA certificates in"]:
        assert line in errors
    assert not project.out.parent.exists()


def test_a_missing_architecture_is_a_warning_or_an_error(project, binaries, tmp_path):
    path = toolchain(tmp_path, "echo compiling >&2; exit 1", [NATIVE])
    remedy = f"rustup target add {MACHINES[FOREIGN]}-unknown-linux-gnu"
    errors = failure(project.release, PATH=path)
    assert errors.index(f"will not contain {FOREIGN}") < errors.index(remedy) < errors.index("compiling")
    errors = failure(project.release, "--require-all", PATH=path)
    assert remedy in errors and "compiling" not in errors
    assert f"a binary for {FOREIGN}" in failure(project.release, "--require-all", "--binary", binaries[NATIVE])


@pytest.mark.parametrize(
    ("architecture", "differences", "message"),
    [(FOREIGN, {"version": "7.8.9"}, 'reports "muster 7.8.9"'), (NATIVE, {"linking": "-pie"}, "dynamically linked")],
)
def test_a_wrong_binary_leaves_no_release(project, release, tmp_path, architecture, differences, message):
    shutil.copytree(release, project.out)
    binary = compile_program(tmp_path / "muster", architecture, **differences)
    assert message in failure(project.release, "--binary", binary)
    assert not list(project.out.parent.glob("*artifacts*"))


def test_a_run_after_a_killed_one_starts_afresh(project, release, binaries, tmp_path):
    shutil.copytree(release, project.out)
    environment = os.environ | {"PATH": str(toolchain(tmp_path, "echo compiling >&2; exec cat", [NATIVE]))}
    pipes = {"stdin": subprocess.PIPE, "stderr": subprocess.PIPE, "text": True}
    with subprocess.Popen([project.release], env=environment, start_new_session=True, **pipes) as first:
        assert "compiling\n" in first.stderr
        assert "another deploy/release" in failure(project.release, "--binary", binaries[NATIVE])
        os.killpg(first.pid, signal.SIGKILL)
        # The pipe ends when all of its processes have exited.
        first.stderr.read()
    assert not project.out.exists()

    result = attempt(project.release, "--binary", binaries[NATIVE], COMPRESS="no")
    assert result.returncode == 0, result.stderr
    assert f"will not contain {FOREIGN}" in result.stderr
    assert list(project.out.parent.glob("*artifacts*")) == [project.out]
    other = (FOREIGN, MACHINES[FOREIGN])
    assert set(contents(project.out)) == {name for name in contents(release) if not any(word in name for word in other)}
    assert "build the release with --image" in failure(ROOT / "deploy/publish", "registry", project.out)


@pytest.mark.parametrize("name", ["notes.txt", "muster", ".key"])
def test_other_files_in_the_folder_are_never_deleted(project, release, options, name):
    shutil.copytree(release, project.out)
    (project.out / name).touch()
    assert f"contains {name}, which is not part of a release" in failure(project.release, *options)
    assert set(os.listdir(project.out)) == {name, *contents(release)}


@pytest.mark.parametrize("line", ["RUN true", "FROM debian", "CMD muster serve", "ENV A=$B", "COPY --from=a b /c"])
def test_no_instruction_of_the_dockerfile_is_ignored(project, tmp_path, line):
    project.edit("deploy/docker/Dockerfile", "^STOPSIGNAL.*", line)
    errors = failure(project.root / "deploy/docker/archive", tmp_path / "image", VERSION, f"amd64={tmp_path}")
    assert errors.endswith(f"deploy/docker/archive: {line}\n")
