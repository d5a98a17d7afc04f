#!/bin/bash
# Free energies and a phase diagram: all jobs shared out among the ranks of one batch job.
# Submit it again until it ends with code 0: finished jobs are skipped. Copy it beside phases.toml.
# `quorum phases phases.toml --check` tells how many ranks are useful: about 12 for the melting
# point of a classical potential, 32 for a binary, and a whole node for SNAP, ACE or POD.

#SBATCH --job-name=phases            # as it is listed in the queue
#SBATCH --nodes=1                    # machines
#SBATCH --ntasks-per-node=32         # ranks; see above
#SBATCH --cpus-per-task=1            # cores of each rank
#SBATCH --time=24:00:00              # [output] time_limit in phases.toml is some minutes less
#SBATCH --signal=USR1@60             # a minute before the end: a clean stop (not with Open MPI)
#SBATCH --output=slurm-%j.out        # file of the output
#SBATCH --open-mode=append           # a requeued job keeps its earlier output

# your cluster: load its modules, and name the environment of quorum-md
# module load gcc
# export PATH=/path/of/environment/bin:$PATH

set -u                               # an unset variable is an error
cd "${SLURM_SUBMIT_DIR:-.}"          # the folder of phases.toml
export OMP_NUM_THREADS="${SLURM_CPUS_PER_TASK:-1}"   # threads of each rank

# the launcher of mpi4py's MPI; with MPICH, as pip's, the second gives each rank its own cores
launcher="mpiexec -n ${SLURM_NTASKS:-2}"
# launcher="srun --mpi=pmi2 --cpus-per-task=${SLURM_CPUS_PER_TASK:-1}"

$launcher quorum phases phases.toml --plot phases.png --json phases.json
code=$?

# 0: all is done; 1: see the last lines; 3: stopped, submit again; else a mistake or a dead rank
echo "quorum phases ended with code $code"
exit $code
