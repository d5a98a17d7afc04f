#!/bin/bash
# One job of a replica exchange that resumes from its last checkpoint, if there is one.
# Submit it again (or chain.sh) until it ends with code 0. Copy it beside run.toml.

#SBATCH --job-name=remd              # as it is listed in the queue
#SBATCH --nodes=1                    # machines
#SBATCH --ntasks-per-node=6          # MPI ranks on each: states × ranks_per_job in all, or fewer
#SBATCH --cpus-per-task=1            # cores of each rank, for OMP_NUM_THREADS
#SBATCH --time=24:00:00              # [output] time_limit in run.toml is some minutes less
#SBATCH --signal=USR1@60             # a minute before the end: a checkpoint (not with Open MPI)
#SBATCH --output=slurm-%j.out        # file of the output; %j is the number of the job
#SBATCH --open-mode=append           # a requeued job keeps its earlier output

# your cluster: load its modules, and name the environment of quorum-md
# module load gcc
# export PATH=/path/of/environment/bin:$PATH

set -u                               # an unset variable is an error
cd "${SLURM_SUBMIT_DIR:-.}"          # the folder of run.toml
export OMP_NUM_THREADS="${SLURM_CPUS_PER_TASK:-1}"   # threads of each rank; 1 unless asked for
export OMP_WAIT_POLICY=passive       # threads that wait leave their core to others
export HDF5_USE_FILE_LOCKING=FALSE   # parallel file systems often have no locks

resume=""
if [ -e remd/journal.json ] || [ -e remd/surrogate/plan.json ]; then  # a run is there: resume it ([output] folder)
    resume="--resume"
fi

# the launcher of mpi4py's MPI; with MPICH, as pip's, the second gives each rank its own cores
launcher="mpiexec -n ${SLURM_NTASKS:-2}"
# launcher="srun --mpi=pmi2 --cpus-per-task=${SLURM_CPUS_PER_TASK:-1}"

$launcher quorum remd run.toml $resume
code=$?

# 0: all attempts are done; 3: stopped with a checkpoint, submit again; else a mistake or a dead rank
echo "quorum remd ended with code $code"
quorum remd run.toml --status        # acceptance, round trips, mixing so far
exit $code
