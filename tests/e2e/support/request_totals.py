"""Reads the request totals of a region's node from its metrics and its admin API."""

import threading

from gslb.tools.demo.clients import NoAnswer, get


class Scrapes:
    """Reads all totals of a region node over and over, in a thread; notes each that is smaller than before."""

    def __init__(self, box):
        self.admin = box.admin_url("eu-west")
        self.last = {}
        self.fallen = []
        self.count = 0
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)

    def read(self):
        """Every total in `/metrics`, `/v1/servers` and `/v1/summary`, by name."""
        lines = str(get(f"{self.admin}/metrics").body, "utf-8").splitlines()
        series = (line.rpartition(" ") for line in lines if not line.startswith("#"))
        totals = {
            name: float(value) for name, _, value in series if "_total" in name or "_bucket" in name
        }
        for server in get(f"{self.admin}/v1/servers").json()["servers"]:
            totals[server["server_id"]] = server["total_requests"]
        return totals | {"summary": get(f"{self.admin}/v1/summary").json()["total_requests"]}

    def _run(self):
        while not self._stop.wait(0.05):
            try:
                now = self.read()
            except NoAnswer, KeyError, ValueError:  # control is being replaced
                continue
            self.fallen += [
                (name, self.last[name], now[name])
                for name in now
                if now[name] < self.last.get(name, 0)
            ]
            self.last |= now
            self.count += 1

    def __enter__(self):
        self._thread.start()
        return self

    def __exit__(self, *_):
        self._stop.set()
        self._thread.join(10)


def by_server(totals):
    return sum(value for name, value in totals.items() if name in {"web-1", "web-2", "web-3"})


def assert_totals_begin_at_zero(box):
    zero = Scrapes(box).read()
    assert by_server(zero) == zero["summary"] == 0
    for _ in range(5):
        assert get(f"http://127.0.0.1:{box.ports['8101']}/", host="www.example.com").status == 200
    now = Scrapes(box).read()
    assert by_server(now) == now["summary"] == 5
