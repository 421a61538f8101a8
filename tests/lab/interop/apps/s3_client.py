"""An S3 client, for Debian's Python.

s3_client.py URL upload|download KEY FILE
s3_client.py URL presign KEY put_object|get_object
"""

import sys

import boto3
from botocore.config import Config

BUCKET = "files"


def main(url: str, command: str, key: str, argument: str) -> None:
    # Retries would hide errors.
    config = Config(
        signature_version="s3v4", s3={"addressing_style": "path"}, retries={"total_max_attempts": 1}
    )
    client = boto3.client("s3", endpoint_url=url, region_name="us-east-1", config=config)
    if BUCKET not in [bucket["Name"] for bucket in client.list_buckets()["Buckets"]]:
        client.create_bucket(Bucket=BUCKET)
    if command == "upload":
        client.upload_file(argument, BUCKET, key)
        print(client.head_object(Bucket=BUCKET, Key=key)["ETag"])
    elif command == "download":
        client.download_file(BUCKET, key, argument)
    else:
        print(
            client.generate_presigned_url(argument, {"Bucket": BUCKET, "Key": key}, ExpiresIn=3600)
        )


if __name__ == "__main__":
    main(*sys.argv[1:])
