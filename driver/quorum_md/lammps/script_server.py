"""A process that runs one LAMMPS script after another, as `lmp -in SCRIPT -log LOG` would.

Each line of its input is a JSON list: folder, script, log, and the file for what LAMMPS prints. It
answers a finished script with an empty line, and ends with code 1 if one fails.
"""

import ctypes
import json
import os
import sys


def _serve() -> None:
    """Run the LAMMPS script of each request on standard input, until that input closes.

    Each finished script is answered with an empty line. If one fails, the error is appended to its
    output file, and the process ends with code 1.
    """
    from mpi4py import MPI  # noqa: F401 - before LAMMPS, which needs its library

    from lammps import lammps

    answers, flush = os.dup(1), ctypes.CDLL(None).fflush
    for line in sys.stdin:
        folder, script, log, output = json.loads(line)
        with open(output, "ab") as file:
            os.dup2(file.fileno(), 1)
            os.dup2(file.fileno(), 2)
        try:
            os.chdir(folder)
            instance = lammps(cmdargs=["-log", log])
            instance.file(script)
            instance.close()
        except Exception as error:  # noqa: BLE001 - LAMMPS raises the plain class
            flush(None)
            os.write(1, f"\n{error}\n".encode())
            os._exit(1)
        flush(None)
        os.chdir("/")
        os.write(answers, b"\n")


if __name__ == "__main__":
    _serve()
