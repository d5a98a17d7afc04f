<!-- A bias on an order parameter at constant temperature and pressure along z: interface pinning.

     start.xyz is one phase here; for pinning, give a box with crystal and melt (inputs/lammps/in.pin
     makes one) and a lattice that fits the crystal in x and y.

     Run:      quorum i-pi pin.xml       (what to watch for: docs/how-to/order-parameters.md)
     Time:     about 1 minute
     The bias: <ensemble_bias>; the values of each step: simulation.cv_0
-->
<simulation verbosity='low' safe_stride='20' floatformat='%23.15e'>

  <output prefix='simulation'>
    <!-- potential is without the bias; conserved counts it -->
    <properties filename='out' stride='10'> [ step, time{picosecond}, conserved{electronvolt},
      temperature{kelvin}, potential{electronvolt}, ensemble_bias{electronvolt}, volume{angstrom3},
      cell_h{angstrom}, pressure_md{gigapascal} ] </properties>
    <!-- values by name, of the same step as the properties, in the units of the PLUMED input -->
    <trajectory filename='cv' stride='10' extra_type='cv.mean,pin.bias'> extras_bias </trajectory>
    <trajectory filename='committee_pot' stride='10' extra_type='committee_pot'> extras </trajectory>
    <trajectory filename='pos' stride='100' cell_units='angstrom'> positions{angstrom} </trajectory>
    <checkpoint filename='restart' stride='1000'/>
  </output>

  <total_steps> 10000 </total_steps>
  <prng> <seed> 4711 </seed> </prng>

  <ffdirect name='committee'>
    <pes> custom </pes>
    <pes_path>quorum_ipi_pes.py</pes_path>
    <parameters> {model: nbmotaw3, template: start.xyz} </parameters>
  </ffdirect>

  <!-- the bias of a PLUMED input, computed by quorum-md, or with backend: plumed by the kernel
       (PLUMED_KERNEL). PRINT in the input writes nothing here. Actions with a memory (METAD) must
       know when a step ends, and so need i-PI's own force field:
         <ffplumed name='bias'> <file mode='ase'> start.xyz </file>
           <plumed_dat> ../plumed/bcc.dat </plumed_dat> <compute_work> False </compute_work>
           <plumed_extras> [ cv_mean, pin.bias ] </plumed_extras> </ffplumed>
       Write cv_mean in extra_type above too. The kernel must be PLUMED 2.10 or later, and have the
       action: `quorum doctor` says both. Take the values from extras_bias: ffplumed writes COLVAR
       only with <smotion mode='metad'>, and then one step late -->
  <ffdirect name='bias'>
    <pes> custom </pes>
    <pes_path>quorum_ipi_bias.py</pes_path>
    <parameters> {plumed: ../plumed/bcc.dat, template: start.xyz} </parameters>
  </ffdirect>

  <system>
    <initialize nbeads='1'>
      <file mode='ase'> start.xyz </file>
      <velocities mode='thermal' units='kelvin'> 600 </velocities>
    </initialize>
    <forces> <force forcefield='committee'/> </forces>
    <ensemble>
      <temperature units='kelvin'> 600 </temperature>
      <!-- only the component zz acts: see hfix below -->
      <stress units='gigapascal'> [ 0, 0, 0, 0, 0, 0, 0, 0, 0 ] </stress>
      <!-- the bias acts on each bead; nbeads='1' in <force> biases the centroid instead -->
      <bias> <force forcefield='bias'/> </bias>
    </ensemble>
    <motion mode='dynamics'>
      <dynamics mode='nst'>
        <timestep units='femtosecond'> 2 </timestep>
        <thermostat mode='svr'>
          <tau units='femtosecond'> 50 </tau>
        </thermostat>
        <!-- x and y of the box stay, z moves. h0: the box of start.xyz -->
        <barostat mode='anisotropic'>
          <tau units='femtosecond'> 200 </tau>
          <h0 shape='(3, 3)' units='angstrom'> [ 9.72, 0, 0, 0, 9.72, 0, 0, 0, 9.72 ] </h0>
          <hfix> [ offdiagonal, xx, yy ] </hfix>
          <thermostat mode='langevin'>
            <tau units='femtosecond'> 200 </tau>
          </thermostat>
        </barostat>
      </dynamics>
    </motion>
  </system>
</simulation>
