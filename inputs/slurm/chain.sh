#!/bin/bash
# A run that is longer than a job: several jobs one after the other, each from the checkpoint before.
# Use:  bash chain.sh 5

for _ in $(seq "${1:-5}"); do
    # singleton: a job starts when no other one of this name and user runs. It ends at once if all
    # attempts are done. A job that failed does not block the next
    sbatch --dependency=singleton remd.sh
done
