#!/bin/bash
# Many independent runs, one folder each (run-1, run-2, …: seeds, compositions, committees), as one
# array of jobs. Each folder has its own run.toml and scripts.

#SBATCH --job-name=remd-array
#SBATCH --array=1-8%4                # runs 1 to 8, at most 4 at a time
#SBATCH --nodes=1                    # machines of each run
#SBATCH --ntasks-per-node=16         # its MPI ranks
#SBATCH --cpus-per-task=1            # cores of each rank
#SBATCH --time=12:00:00              # time of each run
#SBATCH --signal=USR1@60             # a minute before the end: a checkpoint (not with Open MPI)
#SBATCH --output=run-%a/slurm-%j.out # %a is the index in the array
#SBATCH --open-mode=append           # a requeued job keeps its earlier output

# your cluster: load its modules, and name the environment of quorum-md
# module load gcc
# export PATH=/path/of/environment/bin:$PATH

set -u                               # an unset variable is an error
cd "${SLURM_SUBMIT_DIR:-.}/run-${SLURM_ARRAY_TASK_ID}"   # the folder of this run
export OMP_NUM_THREADS="${SLURM_CPUS_PER_TASK:-1}"       # threads of each rank
export OMP_WAIT_POLICY=passive       # threads that wait leave their core to others
export HDF5_USE_FILE_LOCKING=FALSE   # parallel file systems often have no locks

resume=""
if [ -e remd/journal.json ] || [ -e remd/surrogate/plan.json ]; then  # submitted again: resume
    resume="--resume"
fi

# the launcher of mpi4py's MPI; with MPICH, as pip's, the second gives each rank its own cores
launcher="mpiexec -n ${SLURM_NTASKS:-2}"
# launcher="srun --mpi=pmi2 --cpus-per-task=${SLURM_CPUS_PER_TASK:-1}"

$launcher quorum remd run.toml $resume
