"""Inputs of LAMMPS and i-PI for the runs of `averaged`, with fields for `str.format`."""

LAMMPS = """units           metal
atom_style      atomic
{start}
{potential}
{velocities}
compute         members all pair quorum
variable        spread_eV equal "sqrt(({squares})/{degrees})/{n_atoms}"
variable        strain equal "abs(vol/{volume_A3:.10g} - 1)"
variable        outside equal "(v_spread_eV > {spread_eV:g}) || (v_strain > {most:g})"
fix             npt all nph {shape} {bar:g} {bar:g} 0.5 ptemp {kelvin:g} pchain 1
fix             bath all {thermostat}
{swaps}
fix             known all halt 10 v_outside > 0.5 error soft
thermo_style    custom step temp pe vol press lx ly lz c_members[*]
thermo_modify   norm no flush yes format float %.15g
thermo          10
dump            positions all custom {stride} {name}.dump id element x y z
dump_modify     positions element {elements} sort id units yes
run             {steps}
write_restart   {name}.state
"""

IPI = """<simulation verbosity='low' safe_stride='1000' floatformat='%23.15e'>
  <output prefix='{name}'>
    <properties filename='out' stride='10' flush='10'> [ step, time{{picosecond}}, temperature{{kelvin}},
      potential{{electronvolt}}, volume{{angstrom3}}, pressure_md{{gigapascal}} ] </properties>
    <trajectory filename='committee_pot' stride='10' flush='10' extra_type='committee_pot'> extras </trajectory>
    <trajectory filename='pos' stride='50' cell_units='angstrom'> positions{{angstrom}} </trajectory>
  </output>
  <total_steps> {steps} </total_steps>
  <prng> <seed> {seed} </seed> </prng>
  <ffdirect name='committee'> <pes>custom</pes> <pes_path>quorum_ipi_pes.py</pes_path>
    <parameters> {{model: {model}, template: start.xyz}} </parameters> </ffdirect>
  <system>
    <initialize nbeads='1'> {start} </initialize>
    <forces> <force forcefield='committee'/> </forces>
    <ensemble>
      <temperature units='kelvin'> {kelvin:.10g} </temperature>
      <pressure units='gigapascal'> {pressure_GPa:.10g} </pressure>
    </ensemble>
    {before}<motion mode='dynamics'> <dynamics mode='npt'>
      <timestep units='femtosecond'> {timestep_fs:g} </timestep>
      <thermostat mode='{thermostat}'> <tau units='femtosecond'> 100 </tau> </thermostat>
      <barostat mode='{barostat}'> <tau units='femtosecond'> 200 </tau> {fixed}
        <thermostat mode='langevin'> <tau units='femtosecond'> 200 </tau> </thermostat>
      </barostat>
    </dynamics> </motion>{after}
  </system>
</simulation>
"""  # noqa: E501
IPI_SWAPS = """
    <motion mode='atomswap'> <atomswap> <names> [ {names} ] </names> <nxc> {n_swaps:g} </nxc>
    </atomswap> </motion> </motion>"""
