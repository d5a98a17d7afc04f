"""A web page that shows structures, coloured by what a model says of each atom."""

import json
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import numpy as np
from ase import Atoms

from ..errors import QuorumError
from ..models import Potential
from ..neighbours import NeighborList, periodic_box

# chemiscope's own program and the data, in one file that needs no network
_PAGE = """<!doctype html>
<meta charset="utf-8"><title>{title}</title>
<style>
  body {{ margin: 0; font-family: sans-serif }}
  * {{ box-sizing: border-box }} .both {{ display: flex; height: 98vh }}
  .both > div {{ flex: 1; min-width: 0; padding: 8px }}
  #problem {{ max-width: 40em; margin: 2em auto; line-height: 1.5 }}
  .side {{ display: flex; flex-direction: column }} #map, #structure {{ flex: 1; min-height: 0 }}
</style>
<noscript><p id="problem">This page needs JavaScript: turn it on in the browser.</p></noscript>
<div class="both"><div class="side"><div id="meta"></div><div id="map"></div></div>
<div class="side"><div id="structure"></div><div id="info"></div></div></div>
<script>{program}</script>
<script id="data" type="application/json">{data}</script>
<script>
  const places = {{ meta: "meta", map: "map", structure: "structure", info: "info" }};
  const data = JSON.parse(document.getElementById("data").textContent);
  function explain(text) {{
    const problem = document.createElement("p");
    Object.assign(problem, {{ id: "problem", innerText: text }});
    document.querySelector(".both").replaceWith(problem);
  }}
  if (document.createElement("canvas").getContext("webgl")) {{
    Chemiscope.DefaultVisualizer.load(places, data, new Chemiscope.Warnings()).then(
      () => {{ document.body.dataset.ready = "yes" }},
      (error) => explain(`The structures cannot be shown: ${{error.message ?? error}}`));
  }} else {{
    explain("This page draws with WebGL, which this browser has turned off or lacks, as on many "
      + "remote desktops. Turn on its graphics acceleration, or open this file elsewhere.");
  }}
</script>
"""


def page_of(frames: list[Atoms], numbers: Sequence[int], potential: Potential, path: str) -> str:
    """The page of frames, which have these `numbers` in the file `path`. It strips the frames."""
    try:
        import chemiscope
    except ModuleNotFoundError as error:
        raise QuorumError("chemiscope is not installed; pip install 'quorum-md[plot]'") from error

    predictions = [potential.evaluate(atoms, forces=False)[0] for atoms in frames]
    sizes = np.array([len(atoms) for atoms in frames])
    properties: dict[str, dict[str, Any]] = {}

    def add(name: str, units: str, target: str, values: Any) -> None:
        properties[name] = {"target": target, "values": np.hstack(values)}
        if units:
            properties[name]["units"] = units

    add("energy", "eV/atom", "structure", [p.energy_eV for p in predictions] / sizes)
    add("frame", "", "structure", numbers)
    add("unlike neighbours", "", "atom", [unlike_neighbours(atoms) for atoms in frames])
    add("height", "Å", "atom", [atoms.positions[:, 2] for atoms in frames])
    several = potential.n_members > 1
    if several:
        add(
            "uncertainty", "meV/atom", "structure", [1e3 * p.spread_eV for p in predictions] / sizes
        )
    members: list[Any] = [p.atom_member_energies_eV for p in predictions]
    if members[0] is not None:
        add("atom energy", "eV", "atom", [p.atom_energies_eV for p in predictions])
        if several:
            add("spread", "meV", "atom", [1e3 * table.std(axis=1, ddof=1) for table in members])
    for atoms in frames:
        atoms.calc, atoms.info = None, {}
        atoms.arrays = {name: atoms.arrays[name] for name in ("numbers", "positions")}
    data = chemiscope.create_input(
        frames,
        metadata={"name": f"{path}, {potential.name}"},
        properties=properties,
        environments=chemiscope.all_atomic_environments(frames, cutoff=4.0),
        settings=chemiscope.quick_settings(
            x="energy",
            y="uncertainty" if several else "frame",
            map_color="frame",
            structure_color="spread" if "spread" in properties else "unlike neighbours",
            periodic=bool(frames[0].pbc.any()),
        ),
    )
    program = Path(chemiscope.__file__).parent / "sphinx" / "static" / "chemiscope.min.js"
    return _PAGE.format(
        title=Path(path).name,
        program=program.read_text("utf-8").replace("</script", "<\\/script"),
        data=json.dumps(data).replace("<", "\\u003c"),
    )


def unlike_neighbours(atoms: Atoms) -> Any:
    """(N,) share of the nearest neighbours that are of another element."""
    n = len(atoms)
    volume = atoms.get_volume() if atoms.pbc.all() else np.prod(np.ptp(atoms.positions, 0) + 3)
    finder = NeighborList(cutoff=1.2 * (volume / n) ** (1 / 3), full_list=True)
    i, j = finder.compute(atoms.positions, periodic_box(atoms), atoms.pbc, "ij")
    i = i.astype(np.intp)
    unlike = np.bincount(i, atoms.numbers[i] != atoms.numbers[j], minlength=n)
    return unlike / np.maximum(np.bincount(i, minlength=n), 1)
