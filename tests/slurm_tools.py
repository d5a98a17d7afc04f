"""A real Slurm of one node, on a host of its own. `make slurm` brings the programs."""

import os
import platform
import shlex
import subprocess
import tempfile
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from hangs import until
from host_tools import daemon, host

PACKAGES = Path(__file__).parents[1] / "build" / "slurm"
LIBRARIES = PACKAGES / "usr" / "lib" / f"{platform.machine()}-linux-gnu"
CONFIGURATION = """ClusterName=test
SlurmctldHost=localhost(127.0.0.1)
CommunicationParameters=NoInAddrAny,NoCtldInAddrAny
AuthInfo=socket={folder}/munge.socket,cred_expire=5
SlurmUser=root
PluginDir={plugins}
StateSaveLocation={folder}/state
SlurmdSpoolDir={folder}/spool
SlurmctldPidFile={folder}/slurmctld.pid
SlurmdPidFile={folder}/slurmd.pid
SlurmctldLogFile={folder}/slurmctld.log
SlurmdLogFile={folder}/slurmd.log
ProctrackType=proctrack/linuxproc
TaskPlugin=task/none
MpiDefault=none
MailProg=/bin/true
SelectType=select/cons_tres
SelectTypeParameters=CR_CPU
SlurmdParameters=config_overrides
SchedulerParameters=batch_sched_delay=0,sched_interval=1
NodeName=localhost NodeAddr=127.0.0.1 CPUs=16
PartitionName=main Nodes=ALL Default=YES MaxTime=INFINITE State=UP
"""


def say(*words, **options):
    """Output of a command."""
    return subprocess.check_output(words, text=True, timeout=120, **options).strip()


@contextmanager
def one_node():
    """Within the block, `sbatch` and the other commands on PATH are those of this Slurm."""
    if not LIBRARIES.is_dir():
        pytest.skip("no Slurm: run `make slurm`")
    with ExitStack() as stack:
        # not pytest's folder: the path of a socket has 107 characters at most
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(dir="/tmp")))
        folder.chmod(0o755)
        node = stack.enter_context(host("localhost", folder))
        node.run("ip address add 127.0.0.2/8 dev lo")  # Slurm finds no address with 127.0.0.1 alone
        plugins = LIBRARIES / "slurm-wlm"
        for name in ("bin", "state", "spool"):
            (folder / name).mkdir()
        for program in PACKAGES.glob("usr/*bin/*"):
            wrapper = folder / "bin" / program.name.removesuffix("-wlm")
            wrapper.write_text(
                "#!/bin/sh\n"
                f"export LD_LIBRARY_PATH={shlex.quote(f'{LIBRARIES}:{plugins}')}"
                "${LD_LIBRARY_PATH:+:$LD_LIBRARY_PATH}\n"
                f'exec {shlex.join(node.enter)} env -C "$PWD" {shlex.quote(str(program))} "$@"\n'
            )
            wrapper.chmod(0o755)
        (folder / "slurm.conf").write_text(CONFIGURATION.format(folder=folder, plugins=plugins))
        patch = stack.enter_context(pytest.MonkeyPatch.context())
        for name in [name for name in os.environ if name.startswith(("SLURM_", "SBATCH_"))]:
            patch.delenv(name)
        patch.setenv("PATH", str(folder / "bin"), prepend=os.pathsep)
        patch.setenv("SLURM_CONF", str(folder / "slurm.conf"))
        for program in ("munged", "slurmd", "slurmctld"):
            if subprocess.run([program, "-V"], capture_output=True).returncode:
                pytest.skip(f"{program} of build/slurm does not start on this system")
        say("mungekey", "-c", "-k", folder / "munge.key")
        files = [f"--{name}-file={folder}/munge.{name}" for name in ("key", "pid", "log", "seed")]
        stack.enter_context(daemon("munged", "-F", "-f", f"--socket={folder}/munge.socket", *files))
        until((folder / "munge.socket").exists)
        stack.enter_context(daemon("slurmctld", "-D"))
        stepd = PACKAGES / "usr" / "sbin" / "slurmstepd-wlm"
        stack.enter_context(daemon("slurmd", "-D", "-N", "localhost", "-d", stepd))
        until(lambda: subprocess.getoutput("sinfo -h -o %t") == "idle")
        try:
            yield
        finally:
            say("scancel", "--partition=main")
            until(lambda: not say("squeue", "-h"))


def submit(folder, *words, env=None):
    """Number of the job that `sbatch WORDS` makes."""
    return say("sbatch", "--parsable", *words, cwd=folder, env=env)


def facts(job):
    """The fields of `scontrol show job`."""
    words = say("scontrol", "-o", "show", "job", job).split()
    return dict(word.split("=", 1) for word in words if "=" in word)


def exit_code(job):
    """Wait for the end of a job, or of one task of an array ("7_2"); "CODE:SIGNAL"."""
    until(lambda: not say("squeue", "-h", "-j", job), 600)
    return facts(job)["ExitCode"]
