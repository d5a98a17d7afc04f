<!-- Quantum nuclei: a committee on a ring polymer of 8 beads, one model call per step.

     Run:      quorum i-pi path_integrals.xml
     Time:     about 2 minutes
     Average:  quorum reweight path_integrals.xml

     Number of beads: a few times (highest frequency in K) / (temperature in K); converge it.
-->
<simulation verbosity='low' safe_stride='20' floatformat='%23.15e'>

  <!-- one member file per bead: simulation.committee_pot_0 to _7. The committee energy of a ring
       polymer is the mean over its beads, like the property potential -->
  <output prefix='simulation'>
    <properties filename='out' stride='10'> [ step, time{picosecond}, conserved{electronvolt},
      temperature{kelvin}, kinetic_cv{electronvolt}, potential{electronvolt},
      pressure_cv{gigapascal} ] </properties>
    <trajectory filename='committee_pot' stride='10' extra_type='committee_pot'> extras </trajectory>
    <!-- centroids are for diffusion and spectra; for structure write positions, a file per bead -->
    <trajectory filename='pos' stride='100' cell_units='angstrom'> x_centroid{angstrom} </trajectory>
    <checkpoint filename='restart' stride='1000'/>
  </output>

  <total_steps> 10000 </total_steps>
  <prng> <seed> 4711 </seed> </prng>

  <!-- batch_size: the beads go to the model together. It must divide their number -->
  <ffdirect name='committee'>
    <pes> custom </pes>
    <pes_path>quorum_ipi_pes.py</pes_path>
    <parameters> {model: nbmotaw3, template: start.xyz} </parameters>
    <batch_size> 8 </batch_size>
  </ffdirect>

  <system>
    <initialize nbeads='8'>
      <file mode='ase'> start.xyz </file>
      <velocities mode='thermal' units='kelvin'> 100 </velocities>
    </initialize>
    <forces> <force forcefield='committee'/> </forces>
    <ensemble>
      <temperature units='kelvin'> 100 </temperature>
    </ensemble>
    <motion mode='dynamics'>
      <dynamics mode='nvt'>
        <timestep units='femtosecond'> 1 </timestep>
        <!-- critically damped internal modes, gently damped centroid (doi:10.1063/1.3489925) -->
        <thermostat mode='pile_l'>
          <tau units='femtosecond'> 100 </tau>
        </thermostat>
      </dynamics>
    </motion>
  </system>
</simulation>
