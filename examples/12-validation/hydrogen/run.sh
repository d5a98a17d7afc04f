#!/bin/sh
# Replica exchange at two pressures, and its averages. All output is in run/.
# With --fit, the committee is first fitted anew to the stored DFT results.
set -e
here=$(cd "$(dirname "$0")" && pwd)
mkdir -p "$here/run"
cd "$here/run"
cp ../*GPa.toml ../in.* ../dft.py .
if [ "$1" = --fit ]; then
    quorum fit ../labels.extxyz.xz -o hydrogen.pt --held-out-fraction 0.2 --threads 1 \
        --cutoff 3.5 --radial 12 --hidden 48 --epochs 200 --energy-weight 1000 --balance 0
fi
[ -f hydrogen.pt ] || cp ../hydrogen.pt .

fraction=molecular_fraction:cutoff_A=0.95
for name in 150GPa 120GPa; do
    if [ -d $name ]; then quorum remd $name.toml --resume; else quorum remd $name.toml; fi
    kelvins=$(sed -n 's/^temperatures_K = \[\(.*\)\]/\1/p' $name.toml | tr -d ,)
    quorum reweight $name/records.h5 --at-temperature $kelvins --discard 0.15 --per-atom \
        --observable $fraction --observable density --observable heat_capacity --json $name.json
done
quorum plot 150GPa.json 120GPa.json --label "150 GPa" "120 GPa" -o hydrogen.png
