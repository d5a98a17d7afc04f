"""The input of i-PI for the runs of `averaged`, with fields for `str.format`."""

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
      <thermostat mode='{thermostat}'> <tau units='femtosecond'> {thermostat_fs:.3g} </tau> </thermostat>
      <barostat mode='{barostat}'> <tau units='femtosecond'> {barostat_fs:.3g} </tau> {fixed}
        <thermostat mode='langevin'> <tau units='femtosecond'> {barostat_fs:.3g} </tau> </thermostat>
      </barostat>
    </dynamics> </motion>{after}
  </system>
</simulation>
"""  # noqa: E501
IPI_SWAPS = """
    <motion mode='atomswap'> <atomswap> <names> [ {names} ] </names> <nxc> {n_swaps:g} </nxc>
    </atomswap> </motion> </motion>"""
