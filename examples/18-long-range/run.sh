#!/bin/bash
# Data, three fits, two melting points, and the figure.
set -e
cd "$(dirname "$0")"
python make_data.py
options="--cutoff 6 --members 16 --epochs 40 --threads 1"
quorum fit bulk.extxyz pairs.extxyz -o charged.pt $options --charges
quorum fit bulk.extxyz pairs.extxyz -o short.pt $options
quorum fit bulk.extxyz -o bulk.pt $options
python binding.py
quorum phases charged.toml
quorum pin run pin.toml
quorum pin analyse pin.toml
