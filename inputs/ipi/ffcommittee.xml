<!-- i-PI's ffcommittee, fed with the members of one model: for its active learning and its weighted baseline.

     Run:      the two commands under ffcommittee.xml in README.md
     Average:  quorum reweight ffcommittee.xml

     Otherwise use nvt.xml, which is faster: there K members cost one backward pass, and their
     forces are not sent.
-->
<simulation verbosity='low' safe_stride='20' floatformat='%23.15e'>

  <output prefix='simulation'>
    <properties filename='out' stride='10'> [ step, time{picosecond}, conserved{electronvolt},
      temperature{kelvin}, kinetic_md{electronvolt}, potential{electronvolt},
      pressure_md{gigapascal} ] </properties>
    <trajectory filename='committee_pot' stride='10' extra_type='committee_pot'> extras </trajectory>
    <trajectory filename='committee_uncertainty' stride='10' extra_type='committee_uncertainty'> extras </trajectory>
    <checkpoint filename='restart' stride='1000'/>
  </output>

  <total_steps> 10000 </total_steps>
  <prng> <seed> 4711 </seed> </prng>

  <!-- the child is a socket: with an ffdirect inside, i-PI 3.3 fails at its first checkpoint -->
  <ffcommittee name='committee'>
    <ffsocket name='client' mode='unix'>
      <address> quorum </address>
      <timeout> 600 </timeout>
    </ffsocket>
    <parse_json> True </parse_json>
    <!-- the members are calibrated already -->
    <alpha> 1.0 </alpha>
  </ffcommittee>

  <system>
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
        <thermostat mode='svr'>
          <tau units='femtosecond'> 50 </tau>
        </thermostat>
      </dynamics>
    </motion>
  </system>
</simulation>
