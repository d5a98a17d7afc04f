"""Hosts for tests: namespaces of Linux that reach no network, and that end with the test."""

import shutil
import subprocess
from contextlib import contextmanager

import pytest

LIFE_S = 1800  # hosts and their daemons end after this time, even if pytest is killed
UNSHARE = ["unshare", "--net", "--uts", "--mount"]


@contextmanager
def daemon(*words, **options):
    """A process that runs within the block."""
    process = subprocess.Popen(["timeout", "-k", "10", str(LIFE_S), *words], **options)
    with process:
        try:
            yield process
        finally:
            process.terminate()


class Host:
    """A network, a name and shared memory of its own."""

    def __init__(self, pid):
        self.pid = pid
        self.enter = ["nsenter", f"--target={pid}", "--net", "--uts", "--mount"]

    def run(self, script):
        """Output of a script of the shell on this host."""
        words = [*self.enter, "sh", "-ec", script]
        return subprocess.check_output(words, text=True, timeout=60)


@contextmanager
def host(name, folder, names="127.0.0.1 localhost\n"):
    """A `Host` whose /etc/hosts is `names`, and which asks no name server. Needs root."""
    if not all(map(shutil.which, ("unshare", "nsenter", "ip", "mount"))):
        pytest.skip("no unshare, nsenter, ip or mount")
    probe = [*UNSHARE, "mount", "-t", "tmpfs", "none", "/dev/shm"]
    if subprocess.run(probe, capture_output=True).returncode:
        pytest.skip("namespaces need root")
    (folder / "hosts").write_text(names)
    (folder / "nsswitch.conf").write_text("passwd: files\ngroup: files\nhosts: files\n")
    script = f"""
        hostname {name}
        ip link set lo up
        mount -t tmpfs none /dev/shm
        mount --bind hosts /etc/hosts
        mount --bind nsswitch.conf /etc/nsswitch.conf
        echo $$
        exec sleep {LIFE_S}
    """
    with daemon(*UNSHARE, "sh", "-ec", script, cwd=folder, stdout=subprocess.PIPE) as holder:
        yield Host(int(holder.stdout.readline()))
