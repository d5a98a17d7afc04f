<!-- Replica exchange between temperatures, with Monte Carlo swaps in each: six states, one model
     call per step.

     Run:      quorum i-pi remd.xml
     Time:     about 5 minutes
     Status:   simulation.remd_statistics (how the ladder mixes), simulation.remd (replica in each state)
     Restart:  quorum i-pi RESTART, after raising total_steps in it; the exchanges continue
     Average:  quorum reweight remd.xml, with its option "each temperature" or "at-temperature"

     Plain i-PI runs this input too. Its files then follow replicas from one temperature to another:
     `quorum reweight` sorts their rows if simulation.remd_idx or a column ensemble_temperature is
     there. With a GLE thermostat their temperatures are wrong.
-->
<simulation verbosity='low' safe_stride='20' floatformat='%24.17e'>

  <!-- every state writes its own files, with its prefix in front -->
  <output prefix='simulation'>
    <properties filename='out' stride='10'> [ step, time{picosecond}, conserved{electronvolt},
      temperature{kelvin}, kinetic_md{electronvolt}, potential{electronvolt},
      pressure_md{gigapascal} ] </properties>
    <trajectory filename='committee_pot' stride='10' extra_type='committee_pot'> extras </trajectory>
    <trajectory filename='pos' stride='100' cell_units='angstrom'> positions{angstrom} </trajectory>
    <checkpoint filename='restart' stride='1000'/>
  </output>

  <!-- More options: scheme="random_neighbors", "all_pairs" or "gibbs", per_attempt="3"
       (several rounds in one attempt), stride="1000" (attempts between two writings of the
       statistics), filename="remd". Plain i-PI ignores this line -->
  <?quorum-remd scheme="neighbors"?>
  <!-- in its first steps each state learns chains of swaps, and keeps them if they are faster -->
  <?quorum-swaps learn="2000"?>

  <total_steps> 10000 </total_steps>
  <prng> <seed> 4711 </seed> </prng>

  <!-- stride: steps from one attempt to the next. An attempt costs less than a step, and neighbours
       are even and odd pairs in turn. krescale and repindex are i-PI's own -->
  <smotion mode='remd'>
    <remd> <stride> 5 </stride> </remd>
  </smotion>

  <!-- no batch_size and no threading: `quorum i-pi` takes all states in one call of the model -->
  <ffdirect name='committee'>
    <pes> custom </pes>
    <pes_path>quorum_ipi_pes.py</pes_path>
    <parameters> {model: nbmotaw3, template: start.xyz} </parameters>
  </ffdirect>

  <system_template>
    <!-- each instance is a state with these words replaced. Temperatures with one ratio are accepted
         equally often in a harmonic solid; README.md says how many a range needs -->
    <labels> [ NAME, KELVIN ] </labels>
    <instance> [ T600, 600 ] </instance>
    <instance> [ T689, 689.2 ] </instance>
    <instance> [ T792, 791.7 ] </instance>
    <instance> [ T909, 909.4 ] </instance>
    <instance> [ T1045, 1044.7 ] </instance>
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
        <motion mode='multi'>
          <motion mode='dynamics'>
            <dynamics mode='nvt'>
              <timestep units='femtosecond'> 2 </timestep>
              <thermostat mode='svr'>
                <tau units='femtosecond'> 50 </tau>
              </thermostat>
            </dynamics>
          </motion>
          <motion mode='atomswap'>
            <atomswap>
              <names> [ Nb, Mo, Ta, W ] </names>
              <nxc> 0.5 </nxc>
            </atomswap>
          </motion>
        </motion>
      </system>
    </template>
  </system_template>
</simulation>
