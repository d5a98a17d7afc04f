"""Metadata is in pyproject.toml; here only what it cannot say.

The sources of the LAMMPS plugin live beside the package (lammps_plugin/src, for users of CMake) and
go into wheels, because the plugin is compiled on the machine where it runs. The libraries that
Python itself loads are compiled into the wheel, if there is a compiler: they depend on
nothing, and serve machines without.
"""

import subprocess
import sys
from pathlib import Path
from shutil import copytree

from setuptools import Distribution, setup
from setuptools.command.bdist_wheel import bdist_wheel
from setuptools.command.build_py import build_py

SOURCES = Path(__file__).resolve().parent / "lammps_plugin" / "src"


class BuildWithPluginSources(build_py):
    """The package, with the plugin's sources, inputs/, and the compiled libraries."""

    def run(self) -> None:
        """Build; an editable install finds the sources where they are, and compiles when asked."""
        super().run()
        if self.editable_mode:
            return
        package = Path(self.build_lib, "quorum_md").resolve()
        copytree(SOURCES, package / "lammps" / "plugin_src", dirs_exist_ok=True)
        copytree(SOURCES.parents[1] / "inputs", package / "inputs", dirs_exist_ok=True)
        sys.path.insert(0, str(SOURCES.parents[1] / "driver"))
        from quorum_md.base import native

        compiler = native.find_compiler()
        for name, (sources, options) in native.IN_WHEELS.items():
            target = package / f"libquorum_{name}.so"
            target.unlink(missing_ok=True)  # of an earlier build
            if compiler is not None:
                given = compiler, sources, options, target
                subprocess.run(native.compile_command(*given), cwd=SOURCES, check=False)


class WheelOfThisMachine(bdist_wheel):
    """For any Python 3, but only for this kind of machine."""

    def get_tag(self) -> tuple[str, str, str]:
        """Tags in the name of the file."""
        return "py3", "none", super().get_tag()[2]


class BinaryDistribution(Distribution):
    """A package that depends on the platform, and so lies at the root of its wheel."""

    def has_ext_modules(self) -> bool:
        """Count the compiled libraries as extension modules."""
        return True


setup(
    distclass=BinaryDistribution,
    cmdclass={"build_py": BuildWithPluginSources, "bdist_wheel": WheelOfThisMachine},
)
