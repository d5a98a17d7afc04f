<!-- i-PI moves the atoms, LAMMPS with pair_style quorum gives the forces, by `fix ipi`.

     Run:  i-pi ipi.xml &
           mpiexec -n 2 lmp -in in.ipi

     LAMMPS sends only the mean of the committee. in.ipi writes the energies of the members to the log
     of LAMMPS; to have them in i-PI's output, use the inputs of inputs/ipi.
     In a batch job put the number of the job into the address, here and in in.ipi.
-->
<simulation verbosity='low' safe_stride='20'>

  <output prefix='simulation'>
    <properties filename='out' stride='10'> [ step, time{picosecond}, conserved{electronvolt},
      temperature{kelvin}, potential{electronvolt}, pressure_md{gigapascal} ] </properties>
    <trajectory filename='pos' stride='100' cell_units='angstrom'> positions{angstrom} </trajectory>
    <checkpoint filename='restart' stride='1000'/>
  </output>

  <total_steps> 1000 </total_steps>
  <prng> <seed> 4711 </seed> </prng>

  <!-- pbc: i-PI's positions are not folded into the box; fix ipi does that for LAMMPS -->
  <ffsocket name='lammps' mode='unix' pbc='false'>
    <address> quorum-lammps </address>
    <timeout> 600 </timeout>
  </ffsocket>

  <system>
    <!-- the same atoms in the same order as start.data has them -->
    <initialize nbeads='1'>
      <file mode='ase'> start.xyz </file>
      <velocities mode='thermal' units='kelvin'> 600 </velocities>
    </initialize>
    <forces> <force forcefield='lammps'/> </forces>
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
