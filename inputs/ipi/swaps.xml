<!-- Monte Carlo swaps of unlike atoms between the steps of dynamics: chemical order in equilibrium.

     Run:      quorum i-pi swaps.xml
     Time:     about 1 minute
     Restart:  quorum i-pi RESTART, after raising total_steps in it; the chain continues
     Average:  quorum reweight swaps.xml

     Plain i-PI runs this input too, but counts nothing, and leaves the bias and the springs of ring
     polymers out of the acceptance.
-->
<simulation verbosity='low' safe_stride='20' floatformat='%24.17e'>

  <output prefix='simulation'>
    <properties filename='out' stride='10'> [ step, time{picosecond}, conserved{electronvolt},
      temperature{kelvin}, kinetic_md{electronvolt}, potential{electronvolt},
      pressure_md{gigapascal} ] </properties>
    <trajectory filename='committee_pot' stride='10' extra_type='committee_pot'> extras </trajectory>
    <trajectory filename='pos' stride='100' cell_units='angstrom'> positions{angstrom} </trajectory>
    <checkpoint filename='restart' stride='1000'/>
  </output>

  <!-- simulation.swaps: trials and acceptances by pair of elements, and the members' energies.
       learn: first steps in which chains of swaps are learned; they are kept if they are faster.
       More options: energies="full" (evaluate the whole system in every trial), neighbors_A="3.0"
       (swap only atoms that near; without learn), filename="swaps". Plain i-PI ignores this line -->
  <?quorum-swaps stride="10" learn="2000"?>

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
    </ensemble>
    <motion mode='multi'>
      <motion mode='dynamics'>
        <dynamics mode='nvt'>
          <timestep units='femtosecond'> 2 </timestep>
          <thermostat mode='svr'>
            <tau units='femtosecond'> 50 </tau>
          </thermostat>
        </dynamics>
      </motion>
      <!-- nxc: trials per step on average. All unlike pairs are equally likely; for some pairs
           only, or weights of your own, write one atomswap per pair of elements, each with its nxc -->
      <motion mode='atomswap'>
        <atomswap>
          <names> [ Nb, Mo, Ta, W ] </names>
          <nxc> 0.5 </nxc>
        </atomswap>
      </motion>
    </motion>
  </system>
</simulation>
