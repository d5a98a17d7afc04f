"""The number of labels in a round of learning, by the cost of the method that makes them."""

from pathlib import Path

from ...base.files import Format, write_json
from ...errors import QuorumError

# A fit takes about a minute. Labels are added while they cost no more than a few fits. The limits
# lie between the usual times of potentials and of DFT, so that a clock seldom decides.
_LABELS_UP_TO_S = {10.0: 200, 30.0: 48}
FEWEST_LABELS = 12
_MOST_ATOMS = 40_000  # in the labels of a round, as the time of a fit grows with them
_FILE = "label_count.json"
_FORMAT = Format("quorum-md label count", 1)


def count_labels(call_s: float, n_atoms: int) -> int:
    """Return the labels of a round. Store the result, so that no clock changes a continued run.

    Args:
        call_s: elapsed time of one label.
        n_atoms: atoms in one label.
    """
    affordable = next((n for most_s, n in _LABELS_UP_TO_S.items() if call_s <= most_s), 0)
    return max(min(affordable, _MOST_ATOMS // n_atoms), FEWEST_LABELS)


def keep_label_count(folder: Path, call_s: float, n_atoms: int) -> None:
    """Store `count_labels` in the folder of a loop, unless that has its number already."""
    if not (folder / _FILE).exists():
        write_json(folder / _FILE, _FORMAT.stamped({"n_labels": count_labels(call_s, n_atoms)}))


def read_label_count(folder: Path) -> int:
    """Return the number that a folder has stored, or the fewest; `QuorumError` if it is damaged."""
    if not (path := folder / _FILE).exists():
        return FEWEST_LABELS
    n_labels = _FORMAT.read(path, "remove it").get("n_labels")
    if not isinstance(n_labels, int):
        raise QuorumError(f"{path}: n_labels: got {n_labels}, expected a whole number; remove it")
    return n_labels
