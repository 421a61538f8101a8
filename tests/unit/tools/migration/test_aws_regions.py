import pytest

from gslb.steering.distance import distance_km
from gslb.steering.geo.centroids import centroid, radius_km
from gslb.tools.migration.aws_regions import AWS_REGIONS, region_in


def test_each_region_is_in_its_country():
    away = {
        name: distance_km(location, centroid(location.country))
        for name, location in AWS_REGIONS.items()
    }
    assert len(away) > 30
    assert {
        name for name, km in away.items() if km > 1.25 * radius_km(AWS_REGIONS[name].country) + 300
    } == set()


@pytest.mark.parametrize(
    ("host", "region"),
    [
        ("dualstack.web-1.eu-west-1.elb.amazonaws.com", "eu-west-1"),
        ("s3-website-us-east-1.amazonaws.com", "us-east-1"),
        ("s3-website.eu-central-1.amazonaws.com", "eu-central-1"),
        ("d111111abcdef8.cloudfront.net", ""),
        ("eu-west-1.example.com", ""),
    ],
)
def test_the_region_in_a_host_name(host, region):
    assert region_in(host) == region
