"""Prunes the tree of networks, trading its size against location errors in kilometres.

Each branch costs `price`. Each mislocated address costs its distance from the true location, times
its weight. `prune` finds the tree with the lowest total cost, in the way regression trees are
pruned (Breiman, Friedman, Olshen and Stone, 1984): from the bottom up, a branch becomes a leaf if
its best single label costs no more than its subtree. The tree for a higher price is contained in
the tree for a lower one, so a search for the right price can start from any tree of a lower price.

A wrong country costs an additional `border_km`. Infinity preserves every border of the source.
"""

import math
from collections.abc import Callable, Mapping

from data.geoip.gazetteer import WEIGHT_DEPTH, Gazetteer, network_weight
from data.geoip.mmdb import ABSENT, Tree
from data.geoip.sources import SourceFile

# The number of labels compared for a branch. Further ones are merged into their nearest neighbours.
HISTOGRAM_SIZE = 12
Histogram = dict[int, float]  # label → weight


class Merged:
    """A leaf that replaces a branch: its label, its cost, and the histogram of replaced labels."""

    __slots__ = ("cost", "histogram", "label")

    def __init__(self, label: int, cost: float, histogram: Histogram) -> None:
        self.label = label
        self.cost = cost
        self.histogram = histogram


# A tree during pruning: a label, a merged leaf, or a branch with the subtrees for the bits 0 and 1.
Shape = int | Merged | tuple["Shape", "Shape"]


def read(source: SourceFile, family: int, labels: Mapping[int, int]) -> Shape:
    """Read the tree of one family from a source, and merge equal neighbours.

    `labels` has the label of each record. Other records count as unknown locations.
    """
    depth_max = WEIGHT_DEPTH[family]
    label_of = labels.get
    shape: Shape
    # The subtrees that still lack their right sibling, with their depths
    pending: list[tuple[int, Shape]] = []
    for _, prefix_length, record in source.records(family):
        depth = prefix_length
        shape = label_of(record, ABSENT)
        while pending and pending[-1][0] == depth:
            left = pending.pop()[1]
            depth -= 1
            if (
                isinstance(left, int)
                and isinstance(shape, int)
                and (left == shape or depth >= depth_max)
            ):
                shape = left if left != ABSENT else shape
            else:
                shape = (left, shape)
        pending.append((depth, shape))
    return pending[0][1]


def prune(
    shape: Shape, price: float, gazetteer: Gazetteer, family: int, scale: float, border_km: float
) -> Shape:
    """Find the cheapest tree contained in `shape`.

    Args:
        shape: The result of `read`, or of `prune` at a lower price.
        price: The cost of a branch, in km times weight.
        gazetteer: The places of the labels.
        family: The address family, 4 or 6.
        scale: The factor for the weights of this family's networks.
        border_km: The additional cost of a wrong country.
    """
    leaf_weights = [scale * network_weight(family, length) for length in range(129)]
    choose = _make_label_chooser(gazetteer, border_km)

    def visit(subtree: Shape, depth: int) -> tuple[Shape, float, Histogram | None]:
        """Return the pruned subtree, its cost, and its histogram.

        The histogram is None if no branch above the subtree can become a leaf.
        """
        if isinstance(subtree, tuple):
            first, first_cost, first_labels = visit(subtree[0], depth + 1)
            second, second_cost, second_labels = visit(subtree[1], depth + 1)
            cost = first_cost + second_cost + price
            if first is not subtree[0] or second is not subtree[1]:
                subtree = (first, second)
            if first_labels is None or second_labels is None:
                return subtree, cost, None
            if type(first) is int and first == second:
                return first, 0.0, {first: leaf_weights[depth]}
            labels = _merge_histograms(first_labels, second_labels)
            label, leaf_cost = choose(labels)
            if leaf_cost <= cost:
                return Merged(label, leaf_cost, labels), leaf_cost, labels
            # A leaf further up would cost at least leaf_cost for this subtree, while keeping the
            # branch costs at most cost + price.
            return subtree, cost, labels if leaf_cost <= cost + price else None
        if isinstance(subtree, int):
            return subtree, 0.0, {subtree: leaf_weights[depth]}
        return subtree, subtree.cost, subtree.histogram

    return visit(shape, 0)[0]


def labelled(shape: Shape) -> Tree:
    """Convert a shape to the stored tree: one label for each leaf, with equal neighbours merged."""
    if isinstance(shape, tuple):
        first = labelled(shape[0])
        second = labelled(shape[1])
        return first if type(first) is int and first == second else (first, second)
    return shape.label if isinstance(shape, Merged) else shape


def leaves(tree: Tree) -> int:
    """Count the networks in a tree, excluding those with an unknown location."""
    if isinstance(tree, tuple):
        return leaves(tree[0]) + leaves(tree[1])
    return 0 if tree == ABSENT else 1


def _merge_histograms(first: Histogram, second: Histogram) -> Histogram:
    if len(first) < len(second):
        first, second = second, first
    labels = dict(first)
    for label, weight in second.items():
        labels[label] = labels.get(label, 0.0) + weight
    return labels


def _make_label_chooser(
    gazetteer: Gazetteer, border_km: float
) -> Callable[[Histogram], tuple[int, float]]:
    """Create a function that returns the cheapest label for a histogram, and its cost.

    The function trims the histogram. It never returns ABSENT if any location is known, because a
    wrong location is more useful than none.
    """
    # ABSENT is -1, so it indexes the last element: its own country, at the centre of the Earth.
    points = [*gazetteer.points, (0.0, 0.0, 0.0)]
    countries = [*(place.country for place in gazetteer.places), ""]
    distance = math.dist

    def error_km(first: int, other: int) -> float:
        penalty_km = border_km if countries[first] != countries[other] else 0.0
        return distance(points[first], points[other]) + penalty_km

    def choose(labels: Histogram) -> tuple[int, float]:
        if len(labels) == 2:
            (first, weight), (other, other_weight) = labels.items()
            if first == ABSENT or (other != ABSENT and (other_weight, first) > (weight, other)):
                return other, weight * error_km(other, first)
            return first, other_weight * error_km(first, other)
        if len(labels) > HISTOGRAM_SIZE:
            _trim(labels, error_km)
        best = ABSENT
        best_cost = math.inf
        for label in sorted(label for label in labels if label != ABSENT):
            cost = 0.0
            for other, weight in labels.items():
                if other != label:
                    cost += weight * error_km(label, other)
            if cost < best_cost or best_cost == math.inf:
                best = label
                best_cost = cost
        return best, best_cost

    return choose


def _trim(labels: Histogram, error_km: Callable[[int, int], float]) -> None:
    """Merge the lightest labels into their nearest heavier ones, until HISTOGRAM_SIZE remain."""
    ranked = sorted(labels, key=lambda label: (-labels[label], label))
    for label in ranked[HISTOGRAM_SIZE:]:
        nearest = min(ranked[:HISTOGRAM_SIZE], key=lambda kept: (error_km(label, kept), kept))
        labels[nearest] += labels.pop(label)
