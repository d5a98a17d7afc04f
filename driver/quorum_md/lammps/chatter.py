"""Filter out the start-up messages of TensorFlow and DeePMD-kit, which bury a command's output."""

from __future__ import annotations

import os
import shutil
import subprocess
from importlib.util import find_spec

from ..base.gpus import has_gpu

_HARMLESS = (
    "I0000 00:",  # information, as opposed to warnings and errors
    "W0000 00:.* Not handling type DT_DOUBLE",
    "WARNING: All log messages before absl::InitializeLog",
    "To enable the following instructions:",
    "To get the best performance, it is recommended to adjust the number of threads",
    "You can use the environment variable DP_INFER_BATCH_SIZE",
)
_OF_CUDA = "(DeePMD-kit|implib-gen): .*libcudart"


def hide_chatter() -> None:
    """Drop harmless start-up messages from this process's output, if TensorFlow is installed.

    They come from compiled code. The filter is a separate process, so crash messages still get out.
    """
    if not (find_spec("tensorflow") and shutil.which("grep")):
        return
    patterns = _HARMLESS if has_gpu() else (*_HARMLESS, _OF_CUDA)
    words = ["grep", "--line-buffered", "-avE", f"^({'|'.join(patterns)})"]
    reader, writer = os.pipe()
    subprocess.Popen(words, stdin=reader, stdout=2).returncode = 0  # it ends with this process
    for descriptor in (1, 2):
        os.dup2(writer, descriptor)
    os.close(reader)
    os.close(writer)
