<!-- The model in a process of its own, on this machine or another, behind a socket.

     Run:      quorum i-pi socket.xml, and beside it the client that `quorum new i-pi-socket` prints
     Average:  quorum reweight socket.xml

     sockets_prefix puts the socket into this folder, where no client of another job finds it.
     Several clients share the work of several beads or systems.
-->
<simulation sockets_prefix='./ipi_' verbosity='low' safe_stride='20' floatformat='%23.15e'>

  <output prefix='simulation'>
    <properties filename='out' stride='10'> [ step, time{picosecond}, conserved{electronvolt},
      temperature{kelvin}, kinetic_md{electronvolt}, potential{electronvolt},
      pressure_md{gigapascal} ] </properties>
    <trajectory filename='committee_pot' stride='10' extra_type='committee_pot'> extras </trajectory>
    <!-- the model of the client, so that a second one is noticed under plain i-PI too -->
    <trajectory filename='model' stride='10' extra_type='quorum_model'> extras </trajectory>
    <trajectory filename='pos' stride='100' cell_units='angstrom'> positions{angstrom} </trajectory>
    <checkpoint filename='restart' stride='1000'/>
  </output>

  <total_steps> 10000 </total_steps>
  <prng> <seed> 4711 </seed> </prng>

  <!-- mode='shm' moves the numbers through shared memory, mode='inet' with a port reaches other
       machines; the client knows all three. timeout: seconds after which a client that hangs counts
       as dead; take many times the time of a step. With more than one bead or system add
       batch_size, as in path_integrals.xml -->
  <ffsocket name='committee' mode='unix'>
    <address> quorum </address>
    <timeout> 600 </timeout>
  </ffsocket>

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
