"""Read runs of i-PI and LAMMPS, extended XYZ files and HDF5 records into one class, `Run`."""
