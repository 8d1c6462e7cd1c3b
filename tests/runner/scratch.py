"""Chooses the directory for the temporary files of tests that start replicas.

Replicas sync their logs. On a disk that is shared with a build and other tests, one sync can take seconds, and the
replicas then rightly elect another leader and report a slow disk. They also open an incident if the build has left less
than a tenth of the disk free. Both would fail tests at random. No test depends on a real sync, because a killed process
loses no data that it has written. The fault injection still uses the disk.
"""

import contextlib
import os
import shutil
import tempfile
from collections.abc import Iterator

SHARED_MEMORY = "/dev/shm"
# Replicas warn about a nearly full disk, and containers often have only 64 MiB here.
FREE_BYTES_MIN = 4 << 30


def is_shared_memory_usable() -> bool:
    if not os.access(SHARED_MEMORY, os.W_OK):
        return False
    # Some tests write scripts and execute them.
    if os.statvfs(SHARED_MEMORY).f_flag & os.ST_NOEXEC:
        return False
    return shutil.disk_usage(SHARED_MEMORY).free >= FREE_BYTES_MIN


@contextlib.contextmanager
def temporary_files_in_memory() -> Iterator[None]:
    """Sets TMPDIR for the processes that start meanwhile, unless the user has set it."""
    if "TMPDIR" in os.environ or not is_shared_memory_usable():
        yield
        return

    with tempfile.TemporaryDirectory(dir=SHARED_MEMORY, ignore_cleanup_errors=True) as directory:
        # Some tests start servers as other users.
        os.chmod(directory, 0o1777)
        os.environ["TMPDIR"] = directory
        try:
            yield
        finally:
            del os.environ["TMPDIR"]
