<!-- A committee at constant temperature and pressure: lattice parameter, density, enthalpy.

     Run:      quorum i-pi npt.xml
     Time:     about 1 minute
     Average:  quorum reweight npt.xml
-->
<simulation verbosity='low' safe_stride='20' floatformat='%23.15e'>

  <!-- output. Keep `step` among the properties: it matches them with the members' energies -->
  <output prefix='simulation'>
    <properties filename='out' stride='10'> [ step, time{picosecond}, conserved{electronvolt},
      temperature{kelvin}, kinetic_md{electronvolt}, potential{electronvolt}, volume{angstrom3},
      pressure_md{gigapascal} ] </properties>
    <!-- energies of all members in Hartree, whatever units the properties have -->
    <trajectory filename='committee_pot' stride='10' extra_type='committee_pot'> extras </trajectory>
    <trajectory filename='pos' stride='100' cell_units='angstrom'> positions{angstrom} </trajectory>
    <checkpoint filename='restart' stride='1000'/>
  </output>

  <total_steps> 10000 </total_steps>
  <prng> <seed> 4711 </seed> </prng>

  <!-- the potential: all members in one model call; nvt.xml says more -->
  <ffdirect name='committee'>
    <pes> custom </pes>
    <pes_path>quorum_ipi_pes.py</pes_path>
    <parameters> {model: nbmotaw3, template: start.xyz} </parameters>
  </ffdirect>

  <system>
    <initialize nbeads='1'>
      <file mode='ase'> start.xyz </file>
      <velocities mode='thermal' units='kelvin'> 600 </velocities>
    </initialize>
    <forces> <force forcefield='committee'/> </forces>
    <ensemble>
      <temperature units='kelvin'> 600 </temperature>
      <pressure units='bar'> 0 </pressure>
    </ensemble>
    <motion mode='dynamics'>
      <dynamics mode='npt'>
        <timestep units='femtosecond'> 2 </timestep>
        <thermostat mode='svr'>
          <tau units='femtosecond'> 50 </tau>
        </thermostat>
        <!-- the cell scales isotropically (doi:10.1063/1.3073889), its momentum with a thermostat of
             its own -->
        <barostat mode='isotropic'>
          <tau units='femtosecond'> 200 </tau>
          <thermostat mode='langevin'>
            <tau units='femtosecond'> 200 </tau>
          </thermostat>
        </barostat>
      </dynamics>
    </motion>
  </system>
</simulation>
