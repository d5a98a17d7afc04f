"""The names of phases and reactions as a journal prints them."""

from __future__ import annotations

import re
from collections.abc import Sequence

from ...figures import plain
from ..results import ORDERING, Transition

_SPELLED = "alpha beta gamma delta epsilon zeta eta theta kappa lambda mu nu xi pi rho sigma tau"
_GREEK = dict(zip(f"{_SPELLED} phi chi psi omega".split(), "αβγδεζηθκλμνξπρστφχψω", strict=True))
_LOWERED = str.maketrans("0123456789", "₀₁₂₃₄₅₆₇₈₉")
_RAISED = {lowered: digit for digit, lowered in _LOWERED.items()}
# text before the digits of a subscript: in L12 and D011, after a Greek letter, and in a formula
_SUBSCRIPTS = r"^(L[12]|D[0-8]|E[29])_?(\d+)$", r"([α-ω])_?(\d+)", r"([A-Z][a-z]?)(\d+)"


def typeset(name: str) -> str:
    """Return a name with subscripts and Greek letters: "gamma_prime-Ni3Al" gives "γ′-Ni₃Al"."""
    name = re.sub("[-_]?prime(?![a-z])|'", "′", name)
    name = re.sub("(?<![A-Za-z])[a-z]+", lambda word: _GREEK.get(word[0], word[0]), name)
    parts = []
    for part in name.split("-"):
        is_formula = re.fullmatch(r"([A-Z][a-z]?\d*){2,}", part)
        for pattern in _SUBSCRIPTS if is_formula else _SUBSCRIPTS[:-1]:
            part = re.sub(pattern, lambda x: x[1] + x[2].translate(_LOWERED), part)
        parts.append(part)
    return "-".join(parts)


def format_label(text: str) -> str:
    """Return a text for matplotlib, with its subscripts as formulas, which every font can set."""
    return re.sub(
        "[₀-₉]+", lambda x: rf"$\mathregular{{_{{{x[0].translate(_RAISED)}}}}}$", plain(text)
    )


def number_twins(names: Sequence[str]) -> list[str]:
    """Return the names of coexisting phases; those that occur twice get ₁ and ₂, with rising x."""
    numbered = []
    for place, name in enumerate(names):
        number = str(names[: place + 1].count(name)).translate(_LOWERED)
        stem = f"({name})" if name[-1].isdigit() else name
        numbered.append(stem + number if names.count(name) > 1 else name)
    return numbered


def name_reaction(point: Transition) -> str:
    """Return the name of an invariant point in a table, such as "peritectic: liquid + α → β"."""
    if point.reaction == ORDERING:
        return f"continuous ordering of {point.phases[0]}"
    if point.kind == "critical":
        return f"critical point of {point.labels[0]}"
    if point.kind == "transition":
        return point.title
    return f"{point.reaction}: {point.format_equation(number_twins(point.labels))}"


def format_fractions(point: Transition) -> str:
    """Return x of each phase in the order of `name_reaction`, or the one x that they share."""
    places = [*point.reactants, *point.products] if len(point.phases) == 3 else [0]
    return ", ".join(f"{point.fractions[k]:.3f}" for k in places) if point.fractions else ""
