"""A Git repository with the real deploy/ and a crate without dependencies, in which tests make releases."""

import os
import platform
import re
import shutil
import subprocess
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
# A pre-release, because each format spells it differently.
VERSION = "7.8.9-rc.1"
MACHINES = {"amd64": "x86_64", "arm64": "aarch64"}
NATIVE, FOREIGN = sorted(MACHINES, key=lambda name: MACHINES[name] != platform.machine())


def attempt(*command, cwd=None, **variables):
    environment = os.environ | {name: str(value) for name, value in variables.items()}
    return subprocess.run(command, cwd=cwd, env=environment, capture_output=True, text=True, timeout=600, check=False)


def run(*command, **options):
    result = attempt(*command, **options)
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout


def failure(*command, **options):
    result = attempt(*command, **options)
    assert result.returncode != 0, result.stdout + result.stderr
    return result.stderr


def contents(folder):
    return {file.name: file.read_bytes() for file in folder.iterdir() if not file.name.startswith(".")}


def compile_program(file, architecture, version=VERSION, linking="-static"):
    compiler = "cc" if architecture == NATIVE else f"{MACHINES[architecture]}-linux-gnu-gcc"
    run(compiler, "-g", linking, f'-DVERSION="{version}"', "-o", file, HERE / "program.c")
    # As after a download from another job of the workflow.
    file.chmod(0o644)
    return file


class Project:
    def __init__(self, root, version=VERSION):
        self.root = root
        self.release = root / "deploy/release"
        self.out = root / "target/artifacts"
        shutil.copytree(ROOT / "deploy", root / "deploy", ignore=shutil.ignore_patterns("secrets", ".env"))
        for name in ["LICENSE", "CHANGELOG.md", ".gitignore"]:
            shutil.copy(ROOT / name, root)
        (root / "src").mkdir()
        (root / "src/main.rs").touch()
        package = '[package]\nname = "muster"\nversion.workspace = true\nedition = "2024"\n'
        (root / "Cargo.toml").write_text(f'{package}[workspace.package]\nversion = "{version}"\n')
        for chart in ["muster", "muster-agent"]:
            self.edit(f"deploy/helm/{chart}/Chart.yaml", "^(version|appVersion): .*", rf"\1: {version}")
        run("cargo", "generate-lockfile", "--offline", cwd=root)
        self.git("init")
        self.commit()

    def edit(self, name, pattern, replacement):
        text, count = re.subn(pattern, replacement, (self.root / name).read_text(), flags=re.MULTILINE)
        assert count, f"{name} has no {pattern}"
        (self.root / name).write_text(text)

    def git(self, *arguments):
        identity = ["-c", "user.name=test", "-c", "user.email=test@mail.example"]
        date = "2020-01-02T03:04:05Z"
        run("git", *identity, *arguments, cwd=self.root, GIT_CONFIG_GLOBAL=os.devnull, GIT_COMMITTER_DATE=date)

    def commit(self):
        self.git("add", "--all")
        self.git("commit", "--allow-empty", "--message", "Change")
