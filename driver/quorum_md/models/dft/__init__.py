"""DFT results for structures, with any code. Nothing here knows a loop or a run file.

- `reference`: the reference method, which `learn`, `phases` and `verify` pass around
- `code`: the user's command or calculator, and its name
- `calculate`: the script that runs a calculator, in the Python of the DFT code
- `settings`: the files on which its results depend
- `inputs`: the structure with its magnetic moments, charges and k-points
- `jobs`: processes, side by side; `slurm` has their batch jobs, `workers` those that stay
- `moments`, `electrons`: the magnetic state, the smearing and the electronic entropy of a result
- `guards`: tests of the cutoff and the k-points
- `store`: results and failures in a folder
- `labeller`: all of these together, within a `Budget`; `in_process` is for an object
"""
