"""Transitions that plain runs cross by themselves: the work of `quorum reweight --locate`."""

from .results import Transition, locate, report_of_transitions, transitions_of

__all__ = ["Transition", "locate", "report_of_transitions", "transitions_of"]
