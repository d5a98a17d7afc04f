<!-- A committee at constant temperature and volume.

     Run:      quorum i-pi nvt.xml
     Time:     about 1 minute
     Average:  quorum reweight nvt.xml

     floatformat: write all digits, as the members differ only in the last ones.
     safe_stride: steps between states that i-PI keeps for a restart; 1 costs as much as a small model.
-->
<simulation verbosity='low' safe_stride='20' floatformat='%23.15e'>

  <!-- output. Keep `step` among the properties: it matches them with the members' energies -->
  <output prefix='simulation'>
    <properties filename='out' stride='10'> [ step, time{picosecond}, conserved{electronvolt},
      temperature{kelvin}, kinetic_md{electronvolt}, potential{electronvolt},
      pressure_md{gigapascal} ] </properties>
    <!-- energies of all members in Hartree, whatever units the properties have -->
    <trajectory filename='committee_pot' stride='10' extra_type='committee_pot'> extras </trajectory>
    <trajectory filename='committee_uncertainty' stride='10' extra_type='committee_uncertainty'> extras </trajectory>
    <trajectory filename='pos' stride='100' cell_units='angstrom'> positions{angstrom} </trajectory>
    <checkpoint filename='restart' stride='1000'/>
  </output>

  <total_steps> 10000 </total_steps>
  <prng> <seed> 4711 </seed> </prng>

  <!-- the potential: all members in one model call. `quorum i-pi` completes the path; for plain i-pi
       README.md says what to write. More parameters: device: cuda, dtype: float32,
       extensions: FOLDER, member_forces: true -->
  <ffdirect name='committee'>
    <pes> custom </pes>
    <pes_path>quorum_ipi_pes.py</pes_path>
    <parameters> {model: nbmotaw3, template: start.xyz} </parameters>
  </ffdirect>

  <system>
    <!-- the start structure; the template above names the same atoms in the same order -->
    <initialize nbeads='1'>
      <file mode='ase'> start.xyz </file>
      <velocities mode='thermal' units='kelvin'> 600 </velocities>
    </initialize>
    <forces> <force forcefield='committee'/> </forces>
    <ensemble>
      <temperature units='kelvin'> 600 </temperature>
    </ensemble>
    <motion mode='dynamics'>
      <dynamics mode='nvt'>
        <timestep units='femtosecond'> 2 </timestep>
        <!-- stochastic velocity rescaling (doi:10.1063/1.2408420): canonical, little damping -->
        <thermostat mode='svr'>
          <tau units='femtosecond'> 50 </tau>
        </thermostat>
      </dynamics>
    </motion>
  </system>
</simulation>
