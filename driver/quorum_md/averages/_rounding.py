"""Numbers rounded to their errors."""

import math


def rounded(mean: float, sampling: float, model: float, noise: float) -> tuple[str, str, str]:
    """Mean, sampling error and model error as text, with two digits of the smaller error.

    A model error of NaN, which is unknown, is "–". One of 0 is "< noise" if `noise`, its upper
    bound, is not 0.
    """
    resolved = not model <= 0 < noise
    model = model if resolved else noise
    known = sampling if math.isnan(model) else model
    scale = max(min(sampling, known), max(sampling, known) / 100)
    decimals = 1 - math.floor(math.log10(scale)) if scale > 0 else 6
    decimals = min(max(decimals, 0), 12)

    def text(value: float) -> str:
        if math.isnan(value):
            return "–"  # unknown, which is not 0
        digits = f"{value:.{decimals}f}"
        return digits if value == 0 or float(digits) != 0 else f"{value:.1g}"

    return f"{mean:.{decimals}f}", text(sampling), ("" if resolved else "< ") + text(model)
