"""Read the input and the outputs of GPUMD."""
