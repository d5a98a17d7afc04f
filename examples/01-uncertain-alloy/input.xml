<!-- NbMoTaW at constant temperature and pressure, driven by the mean of a committee.
     Plain i-PI input; run.py sets temperature, seed and length, and runs it once per temperature. -->
<simulation verbosity='low' safe_stride='20' floatformat='%20.12e'>
  <output prefix='simulation'>
    <properties filename='out' stride='10'>
      [ step, time{picosecond}, temperature{kelvin}, potential{electronvolt}, volume{angstrom3} ]
    </properties>
    <trajectory filename='committee_pot' stride='10' extra_type='committee_pot'> extras </trajectory>
    <trajectory filename='pos' stride='500' cell_units='angstrom'> positions{angstrom} </trajectory>
    <checkpoint stride='1000'/>
  </output>
  <total_steps> 24000 </total_steps>
  <prng> <seed> 1 </seed> </prng>
  <ffdirect name='committee'>
    <pes> custom </pes>
    <pes_path> quorum_ipi_pes.py </pes_path>
    <parameters> {model: nbmotaw3, template: alloy.xyz} </parameters>
  </ffdirect>
  <system>
    <initialize nbeads='1'>
      <file mode='ase'> alloy.xyz </file>
      <velocities mode='thermal' units='kelvin'> 300 </velocities>
    </initialize>
    <forces> <force forcefield='committee'/> </forces>
    <ensemble>
      <temperature units='kelvin'> 300 </temperature>
      <pressure units='bar'> 0 </pressure>
    </ensemble>
    <motion mode='dynamics'>
      <dynamics mode='npt'>
        <timestep units='femtosecond'> 3 </timestep>
        <thermostat mode='langevin'> <tau units='femtosecond'> 100 </tau> </thermostat>
        <barostat mode='isotropic'>
          <tau units='femtosecond'> 200 </tau>
          <thermostat mode='langevin'> <tau units='femtosecond'> 200 </tau> </thermostat>
        </barostat>
      </dynamics>
    </motion>
  </system>
</simulation>
