#!/bin/bash
# Interface pinning with one batch job for each of its runs: bulk runs first, pinned runs when they are
# done. `quorum pin run pin.toml --list` numbers them, bulk runs first. For 3 temperatures and 1 seed:
#   first=$(sbatch --parsable --array=0-5 pin_array.sh)
#   sbatch --dependency=afterany:$first --array=6-8 pin_array.sh
# A job that was stopped resumes when its number is submitted again. A pinned run needs its bulk
# runs: if one is not done, it says which, and ends. Submit both again.

#SBATCH --job-name=pin-array         # as it is listed in the queue
#SBATCH --nodes=1                    # machines of each job
#SBATCH --ntasks-per-node=1          # its MPI ranks: ranks_per_job; with "auto" 16 for SNAP, ACE or POD
#SBATCH --cpus-per-task=1            # cores of each rank
#SBATCH --time=12:00:00              # time of each job
#SBATCH --signal=USR1@60             # a minute before the end: a checkpoint (not with Open MPI)
#SBATCH --output=slurm-%A-%a.out     # %a is the index in the array
#SBATCH --open-mode=append           # a requeued job keeps its earlier output

# your cluster: load its modules, and name the environment of quorum-md
# module load gcc
# export PATH=/path/of/environment/bin:$PATH

set -u                               # an unset variable is an error
cd "${SLURM_SUBMIT_DIR:-.}"          # the folder of pin.toml
export OMP_NUM_THREADS="${SLURM_CPUS_PER_TASK:-1}"   # threads of each rank

# the launcher of mpi4py's MPI; with MPICH, as pip's, the second gives each rank its own cores
launcher="mpiexec -n ${SLURM_NTASKS:-1}"
# launcher="srun --mpi=pmi2 --cpus-per-task=${SLURM_CPUS_PER_TASK:-1}"

$launcher quorum pin run pin.toml --job "${SLURM_ARRAY_TASK_ID:-0}"
