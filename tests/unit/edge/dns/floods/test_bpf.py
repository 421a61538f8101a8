"""The size of the programs. The kernel runs them in tests/integration/runtime/test_dns_sockets.py."""

import random

import pytest

from gslb.edge.dns.floods.bpf import INSTRUCTION, NETWORKS_MAX, sorting_program

BPF_MAXINSNS = 4096


@pytest.mark.parametrize("network_bytes", [3, 6])
def test_a_full_list_fits_into_one_program(network_bytes):
    rng = random.Random(1)
    known = [rng.randbytes(network_bytes) for _ in range(NETWORKS_MAX)]
    program = sorting_program(known, 64, is_ipv6=network_bytes == 6)
    assert NETWORKS_MAX < len(program) / INSTRUCTION.size <= BPF_MAXINSNS
