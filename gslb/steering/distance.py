"""Great-circle distances. To choose a region, use gslb.steering.cables."""

import math

from gslb.model import Location

EARTH_RADIUS_KM = 6371.0088  # the mean radius (IUGG)


def distance_km(start: Location, end: Location) -> float:
    """Return the great-circle distance between two locations.

    Uses the haversine formula (R. W. Sinnott, Sky & Telescope, 1984). It is correct across the
    antimeridian and at the poles, and within 0.6 % of the distance on the ellipsoid.
    """
    start_latitude = math.radians(start.latitude)
    end_latitude = math.radians(end.latitude)
    half_north = math.sin((end_latitude - start_latitude) / 2)
    half_east = math.sin(math.radians(end.longitude - start.longitude) / 2)
    haversine = (
        half_north * half_north
        + math.cos(start_latitude) * math.cos(end_latitude) * half_east * half_east
    )
    return 2 * EARTH_RADIUS_KM * math.asin(math.sqrt(min(1.0, haversine)))
