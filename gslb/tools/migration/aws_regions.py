"""The locations of the AWS regions.

Region names appear in latency records and in the host names of AWS load balancers.
"""

from gslb.model import Location

AWS_REGIONS = {
    name: Location(latitude, longitude, country)
    for name, latitude, longitude, country in (
        ("af-south-1", -33.93, 18.42, "ZA"),
        ("ap-east-1", 22.29, 114.17, "HK"),
        ("ap-east-2", 25.04, 121.56, "TW"),
        ("ap-northeast-1", 35.68, 139.69, "JP"),
        ("ap-northeast-2", 37.57, 126.98, "KR"),
        ("ap-northeast-3", 34.69, 135.50, "JP"),
        ("ap-south-1", 19.08, 72.88, "IN"),
        ("ap-south-2", 17.39, 78.49, "IN"),
        ("ap-southeast-1", 1.35, 103.82, "SG"),
        ("ap-southeast-2", -33.87, 151.21, "AU"),
        ("ap-southeast-3", -6.21, 106.85, "ID"),
        ("ap-southeast-4", -37.81, 144.96, "AU"),
        ("ap-southeast-5", 3.14, 101.69, "MY"),
        ("ap-southeast-6", -36.85, 174.76, "NZ"),
        ("ap-southeast-7", 13.76, 100.50, "TH"),
        ("ca-central-1", 45.50, -73.57, "CA"),
        ("ca-west-1", 51.05, -114.07, "CA"),
        ("cn-north-1", 39.90, 116.41, "CN"),
        ("cn-northwest-1", 37.50, 105.20, "CN"),
        ("eu-central-1", 50.11, 8.68, "DE"),
        ("eu-central-2", 47.38, 8.54, "CH"),
        ("eu-north-1", 59.33, 18.07, "SE"),
        ("eu-south-1", 45.46, 9.19, "IT"),
        ("eu-south-2", 41.65, -0.88, "ES"),
        ("eu-west-1", 53.34, -6.26, "IE"),
        ("eu-west-2", 51.51, -0.13, "GB"),
        ("eu-west-3", 48.86, 2.35, "FR"),
        ("il-central-1", 32.09, 34.78, "IL"),
        ("me-central-1", 25.20, 55.27, "AE"),
        ("me-south-1", 26.07, 50.55, "BH"),
        ("mx-central-1", 20.59, -100.39, "MX"),
        ("sa-east-1", -23.55, -46.63, "BR"),
        ("us-east-1", 38.95, -77.45, "US"),
        ("us-east-2", 39.96, -83.00, "US"),
        ("us-gov-east-1", 39.96, -83.00, "US"),
        ("us-gov-west-1", 45.84, -119.70, "US"),
        ("us-west-1", 37.35, -121.96, "US"),
        ("us-west-2", 45.84, -119.70, "US"),
    )
}


def region_in(host: str) -> str:
    """Return the AWS region in a host name such as web-1.eu-west-1.elb.amazonaws.com, or ""."""
    if not host.endswith((".amazonaws.com", ".amazonaws.com.cn")):
        return ""
    labels = (label.removeprefix("s3-website-") for label in host.split("."))
    return next((label for label in labels if label in AWS_REGIONS), "")
