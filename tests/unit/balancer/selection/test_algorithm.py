import pytest

from gslb.balancer.selection.algorithm import ALGORITHMS
from gslb.model import Algorithm


class Unfinished(Algorithm):
    pass


def test_only_a_complete_algorithm_is_accepted():
    for algorithm in ALGORITHMS.known().values():
        ALGORITHMS.verify(algorithm())
    with pytest.raises(TypeError, match=r"Unfinished doesn't define Algorithm\.build"):
        ALGORITHMS.verify(Unfinished())
