"""The tests of `quorum check`: accuracy, derivatives and stability of a potential."""
