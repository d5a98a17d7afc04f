<!-- One committee at several temperatures at once: four systems, one model call per step.

     Run:      quorum i-pi temperatures.xml
     Time:     about 2 minutes
     Average:  quorum reweight temperatures.xml

     threading='true' puts the systems into one batch. They then share one stream of
     random numbers, so the same seed does not give the same run twice.
-->
<simulation verbosity='low' safe_stride='20' threading='true' floatformat='%23.15e'>

  <!-- every system writes its own files, with its prefix in front -->
  <output prefix='simulation'>
    <properties filename='out' stride='10'> [ step, time{picosecond}, conserved{electronvolt},
      temperature{kelvin}, kinetic_md{electronvolt}, potential{electronvolt},
      pressure_md{gigapascal} ] </properties>
    <trajectory filename='committee_pot' stride='10' extra_type='committee_pot'> extras </trajectory>
    <trajectory filename='pos' stride='100' cell_units='angstrom'> positions{angstrom} </trajectory>
    <checkpoint filename='restart' stride='1000'/>
  </output>

  <total_steps> 10000 </total_steps>
  <prng> <seed> 4711 </seed> </prng>

  <!-- batch_size: as many as there are systems (times beads), or a divisor -->
  <ffdirect name='committee'>
    <pes> custom </pes>
    <pes_path>quorum_ipi_pes.py</pes_path>
    <parameters> {model: nbmotaw3, template: start.xyz} </parameters>
    <batch_size> 4 </batch_size>
  </ffdirect>

  <system_template>
    <!-- each instance is a system with these words replaced -->
    <labels> [ NAME, KELVIN ] </labels>
    <instance> [ T300, 300 ] </instance>
    <instance> [ T600, 600 ] </instance>
    <instance> [ T900, 900 ] </instance>
    <instance> [ T1200, 1200 ] </instance>
    <template>
      <system prefix='NAME'>
        <initialize nbeads='1'>
          <file mode='ase'> start.xyz </file>
          <velocities mode='thermal' units='kelvin'> KELVIN </velocities>
        </initialize>
        <forces> <force forcefield='committee'/> </forces>
        <ensemble>
          <temperature units='kelvin'> KELVIN </temperature>
        </ensemble>
        <motion mode='dynamics'>
          <dynamics mode='nvt'>
            <timestep units='femtosecond'> 2 </timestep>
            <thermostat mode='langevin'>
              <tau units='femtosecond'> 100 </tau>
            </thermostat>
          </dynamics>
        </motion>
      </system>
    </template>
  </system_template>
</simulation>
