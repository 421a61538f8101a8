from mmap import mmap

from gslb.balancer.limits.table import SECRET_BYTES, WAYS, CounterTable, private_table

ONE_SET_BYTES = 5 * 8 * WAYS + SECRET_BYTES


def put(table: CounterTable, name: bytes, now: float, until: float = 1e9) -> None:
    slot = table.slot(name, now)
    table.values[slot] += 1
    table.keep(slot, until)


def full_table() -> CounterTable:
    table = CounterTable(mmap(-1, ONE_SET_BYTES))
    for number in range(WAYS):
        put(table, b"%d" % number, now=number)
    return table


def test_tables_in_the_same_memory_have_the_same_counters():
    memory = mmap(-1, ONE_SET_BYTES)
    put(CounterTable(memory), b"a", 0)
    put(CounterTable(memory), b"a", 0)
    assert [CounterTable(memory).get(name, 0) for name in (b"a", b"b")] == [2, 0]


def test_a_full_table_evicts_the_least_recently_used_counter():
    table = full_table()
    table.get(b"0", 20)
    put(table, b"new", 21)
    assert [table.get(name, 22) for name in (b"0", b"1", b"2", b"new")] == [1, 0, 1, 1]
    assert table.evictions == 1


def test_a_flood_of_keys_resets_no_other_limit():
    table = CounterTable(mmap(-1, ONE_SET_BYTES))
    put(table, b"login:a", 0)
    put(table, b"login:b", 0)
    for number in range(100):
        put(table, b"api:%d" % number, 1 + number)
    assert [table.get(name, 200) for name in (b"login:a", b"login:b", b"api:0")] == [1, 1, 0]


def test_expired_counters_go_first():
    table = full_table()
    put(table, b"5", 20, until=21)
    put(table, b"new", 21)
    assert [table.get(name, 22) for name in (b"0", b"5", b"new")] == [1, 0, 1]
    assert table.evictions == 0


def test_hardly_any_of_65536_clients_is_forgotten():
    table = private_table()
    for number in range(65_536):
        put(table, b"%d" % number, 0)
    assert table.evictions < 30


def test_the_slot_of_a_name_depends_on_the_secret():
    slots = set()
    for secret in (b"a", b"b"):
        memory = mmap(-1, 4096 * 40 + SECRET_BYTES)
        memory[-SECRET_BYTES:] = secret * SECRET_BYTES
        slots.add(CounterTable(memory).slot(b"name", 0))
    assert len(slots) == 2
