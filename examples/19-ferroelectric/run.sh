#!/usr/bin/env bash
# The example, in a folder of its own (WORK; default: run beside this file).
#
#   run.sh          data, fits, runs, table and figure
#   run.sh --quick  every step in a small form, whose numbers mean little
set -eu
here="$(cd "$(dirname "$0")" && pwd)"
case "${1:-}" in
  "") epochs=(60 100 70) cells=4 steps=(6000 2400 12000 10000) temperatures=(60 85 97 110 130 160 220 300) ;;
  --quick) epochs=(20 1 20) cells=2 steps=(500 200 800 4000) temperatures=(20 300) ;;
  -h | --help) sed -n '2,5s/^# \{0,1\}//p' "$0"; exit ;;
  *) echo "error: got $1; expected --quick, or nothing" >&2; exit 2 ;;
esac
export PATH="$here/../../.venv/bin:$PATH" OMP_NUM_THREADS="${OMP_NUM_THREADS:-1}"
work="${WORK:-$here/run}${1:+/quick}"
mkdir -p "$work"
cp "$here"/{*.py,in.npt,cubic.xyz} "$work"
cd "$work"
quorum lammps build > /dev/null

fit() { # file, epochs, members, data
  quorum fit cells.extxyz "${@:4}" -o "$1" --epochs "$2" --members "$3" --no-fence --energy-weight 2000 --threads 1
}
heat() { # name, model, last temperature, unit cells along an edge, steps, steps between frames
  lmp -in in.npt -screen none -log "$1.log" -var name "$1" -var model "$2" -var T 50 -var last_T "$3" \
    -var cells "$4" -var steps "$5" -var every "$6"
}

# three rounds: each committee makes the structures for the next one
python label.py cells.extxyz
python label.py chains.extxyz --chains
fit first.pt "${epochs[0]}" 8 chains.extxyz
heat small first.pt 500 2 "${steps[0]}" 100
heat large first.pt 500 "$cells" "${steps[1]}" 200
python label.py second.extxyz small.dump large.dump
fit second.pt "${epochs[1]}" 16 second.extxyz --held-out-fraction 0.2
heat slow second.pt 350 "$cells" "${steps[2]}" 800
python label.py third.extxyz slow.dump
fit committee.pt "${epochs[2]}" 16 second.extxyz third.extxyz --held-out-fraction 0.2
quorum fit cells.extxyz second.extxyz --property dipole --as dipole --formal-charges Ba=2,Ti=4,O=-2 \
  --cutoff 4.5 --members 16 -o dipole.pt
python cold.py shell.py committee.pt

for T in "${temperatures[@]}"; do
  lmp -in in.npt -screen none -log "$T.log" -var T "$T" -var cells "$cells" -var steps "${steps[3]}"
done
quorum reweight "${temperatures[@]/%/.log}" --trajectory "${temperatures[@]/%/.dump}" --each temperature \
  --observable polarisation:dipole.pt,crystal=cubic.xyz,by_size=true \
  --observable dielectric_constant:dipole.pt --json results.json
quorum plot results.json --observable polarisation --observable dielectric_constant -o results.png
