#!/bin/bash
# One DFT calculation, with [dft] command = "sbatch --wait dft.sh {input} {output}".
# `quorum new learn --code …` and `quorum new phases --code …` write it, with label.py.
# $1 is the structure, $2 the file for its results, both extended XYZ.

#SBATCH --job-name=dft               # as squeue shows it
#SBATCH --ntasks=1                   # MPI ranks of the DFT code
#SBATCH --cpus-per-task=1            # threads of each rank
#SBATCH --time=01:00:00              # five times a usual calculation: some have a finer mesh
#SBATCH --output=slurm.out           # each calculation has a folder of its own: learn/dft/NAME
#SBATCH --open-mode=append           # a requeued job keeps its earlier output

# your cluster: load its modules, and name the environment of the DFT code
# module load gpaw
# export PATH=/path/of/environment/bin:$PATH

export OMP_NUM_THREADS="${SLURM_CPUS_PER_TASK:-1}"  # as many as Slurm gives
python3 ../../../label.py "$1" "$2"  # beside the run file; it takes the calculator of dft.py
