#!/bin/bash
# Replicas on GPUs, by `pair_style quorum model.pt device cuda` in the script. Other pair styles
# need a LAMMPS of your own with KOKKOS or the GPU package, and in run.toml
#   [potential] arguments = ["-k", "on", "g", "1", "-sf", "kk"]
#
# Every rank sees one GPU, and the output says which. With 4 GPUs on a machine:
#    4 ranks, ranks_per_job = 1, 64 states: each GPU evaluates 16 states at once (small systems)
#   16 ranks, ranks_per_job = 4,  4 states: each state on all 4 GPUs (large systems)

#SBATCH --job-name=remd-gpu
#SBATCH --nodes=1                    # machines
#SBATCH --gpus-per-node=4            # GPUs of each
#SBATCH --ntasks-per-node=4          # MPI ranks of each: one for every GPU
#SBATCH --cpus-per-task=8            # cores of each rank
#SBATCH --gpu-bind=none              # all GPUs to all ranks: quorum remd chooses
#SBATCH --time=24:00:00              # [output] time_limit is some minutes less
#SBATCH --signal=USR1@60             # a minute before the end: a checkpoint (not with Open MPI)
#SBATCH --output=slurm-%j.out        # file of the output
#SBATCH --open-mode=append           # a requeued job keeps its earlier output

# your cluster: load its modules, and name the environment of quorum-md
# module load gcc
# export PATH=/path/of/environment/bin:$PATH

set -u                               # an unset variable is an error
cd "${SLURM_SUBMIT_DIR:-.}"          # the folder of run.toml
export OMP_NUM_THREADS=1             # the GPU does the work
export HDF5_USE_FILE_LOCKING=FALSE   # parallel file systems often have no locks

resume=""
if [ -e remd/journal.json ] || [ -e remd/surrogate/plan.json ]; then  # a run is there: resume it
    resume="--resume"
fi

# the launcher of mpi4py's MPI; with MPICH, as pip's, the second gives each rank its own cores
launcher="mpiexec -n ${SLURM_NTASKS:-4}"
# launcher="srun --mpi=pmi2 --cpus-per-task=${SLURM_CPUS_PER_TASK:-1}"

$launcher quorum remd run.toml $resume
