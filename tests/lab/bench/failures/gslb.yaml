# What all nodes of the cluster share. {{…}} is replaced.
cluster: failures
geo: {database: null}
state: {redis: [], directory: "{{folder}}/state"}
zones:
  example.com: {nameservers: {ns1: [127.0.0.1]}}
services:
  www.example.com: {regions: [eu-west]}
