#!/bin/bash
# A phase diagram from DFT, with [dft] command = "sbatch --wait dft.sh {input} {output}".
# Use:  sbatch phases_dft.sh
# This job fits and samples until it needs DFT. It then submits those jobs, and itself after them,
# so that no cores wait for the queue.

#SBATCH --job-name=phases            # as it is listed in the queue
#SBATCH --nodes=1                    # machines
#SBATCH --ntasks-per-node=1          # as many as `ranks` in [run]
#SBATCH --time=08:00:00              # of the work between two batches; submit it again if it ends
#SBATCH --output=phases.out          # all jobs of the run write to this file
#SBATCH --open-mode=append           # one after the other

# your cluster: load its modules, and name the environment of quorum-md
# module load gcc
# export PATH=/path/of/environment/bin:$PATH

set -u                               # an unset variable is an error
cd "${SLURM_SUBMIT_DIR:-.}"          # the folder of phases.toml
folder=phases                        # `folder` in [output]
export OMP_NUM_THREADS=1             # threads of each rank
# the DFT jobs have the resources that dft.sh asks for, not those of this job
unset SLURM_CPUS_PER_TASK SLURM_MEM_PER_CPU SLURM_MEM_PER_NODE SLURM_NTASKS_PER_NODE

while true; do
    quorum phases phases.toml --submit --plot phases.png --json phases.json
    code=$?
    [ $code = 3 ] && [ -e "$folder/queued.txt" ] || break

    # a dependency needs jobs on this cluster; otherwise the next job looks again later
    when="--begin=now+15minutes"
    if squeue -h -u "$(id -u)" -t all -o %A | grep -qxFf "$folder/queued.txt"; then
        when="--dependency=afterany:$(paste -s -d : "$folder/queued.txt")"
    fi
    sbatch "$when" phases_dft.sh && exit
    sleep 300                        # the queue has no place for the next job, so this one goes on
done

# 0: all is done; 3: stopped, submit again; else see the last lines
echo "quorum phases ended with code $code"
exit $code
