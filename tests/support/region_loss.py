"""Whether clients are sent to eu-west, and how long that may take after it fails or recovers."""

LOST_S = 8.0
BACK_S = 30.0


def away(box):
    return box.region_of() != "eu-west" and box.front_region() != "eu-west"


def back(box):
    return box.region_of() == "eu-west" and box.front_region() == "eu-west"
