"""Programs of the tests in C++, run under address and undefined-behaviour sanitisers."""

import subprocess

from quorum_md.base.native import source_folder


def run_sanitised(source, parts, folder, *arguments):
    """Output of a program made of a source and of files of the plugin, given by patterns."""
    sources = [source, *(path for part in parts for path in sorted(source_folder().glob(part)))]
    flags = ["-std=c++17", "-O1", "-pthread", "-fsanitize=address,undefined"]
    flags += ["-fno-sanitize-recover=all", f"-I{source_folder()}", "-o", folder / "program"]
    subprocess.run(["g++", *flags, *sources], check=True)
    done = subprocess.run([folder / "program", *arguments], capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return done.stdout
