"""The number of labels in a round of learning, by the cost of the method that makes them."""

# A fit takes about a minute. Labels are added while they cost no more than a few fits. The limits
# lie between the usual times of potentials and of DFT, so that a clock seldom decides.
_LABELS_UP_TO_S = {10.0: 200, 100.0: 48}
FEWEST_LABELS = 12
_MOST_ATOMS = 40_000  # in the labels of a round, as the time of a fit grows with them


def count_labels(call_s: float, n_atoms: int) -> int:
    """Return the labels of a round. Store the result, so that no clock changes a continued run.

    Args:
        call_s: elapsed time of one label.
        n_atoms: atoms in one label.
    """
    affordable = next((n for most_s, n in _LABELS_UP_TO_S.items() if call_s <= most_s), 0)
    return max(min(affordable, _MOST_ATOMS // n_atoms), FEWEST_LABELS)
