"""Fuzzes the codec of HTTP/2 (ngh2 and its nghttp2) under AddressSanitizer and UBSan.

Run it with `make -C tests/lab fuzz-codec MINUTES=20`.

The codec is a server for one half of the time, and a client for the other. The next run goes on with the inputs in
.cache/codec/corpus. The exit code is 1 after a finding; conversation.py says what counts as one.
"""

import argparse
import json
import os
import re
import subprocess
import sys
from pathlib import Path

from tests.lab.fuzz.codec.build import CACHE, ROOT, TOOLS, build

ROLES = ("server", "client")
PLANTED_S = 300  # at most
# Leaks are looked for once, at the end: after each input it takes most of the time.
LIMITS = (
    "-max_len=1024",
    "-len_control=0",
    "-timeout=300",
    "-rss_limit_mb=2048",
    "-detect_leaks=0",
)
PREFERS_FAST = "-entropic_scale_per_exec_time=1"  # else floods take most of the time
PARTS = {"nghttp2": "/vendor/nghttp2/lib/", "the binding": "/_core.c"}


def start(built: Path, role: str, *options: str) -> subprocess.Popen[str]:
    """Python itself has no sanitizer: it is loaded first, and sees each of Python's objects as a block of its own."""
    environment = os.environ | {
        "PYTHONPATH": f"{built}:{TOOLS}",
        "PYTHONMALLOC": "malloc",
        "LD_PRELOAD": str(TOOLS / "asan_with_fuzzer.so"),
        "ASAN_OPTIONS": "quarantine_size_mb=64:malloc_context_size=5",
        "LLVM_PROFILE_FILE": f"{built}/%m.profraw",
    }
    command = [
        sys.executable,
        "-m",
        "tests.lab.fuzz.codec.target",
        role,
        *LIMITS,
        PREFERS_FAST,
        *options,
    ]
    return subprocess.Popen(
        command, cwd=ROOT, env=environment, stderr=subprocess.PIPE, text=True, errors="replace"
    )


def fuzz(built: Path, role: str, seconds: int, *corpus: Path) -> tuple[int, str]:
    """The number of inputs, and the report of the first finding."""
    options = (
        f"-max_total_time={seconds}",
        "-print_final_stats=1",
        f"-artifact_prefix={CACHE}/{built.name}-{role}-",
    )
    report = ""
    with start(built, role, *options, *map(str, corpus)) as process:
        for line in process.stderr:
            if re.match(r"#\d+\s+(pulse|INITED|DONE)", line):
                print(f"{role}: {line.strip()[:70]}", file=sys.stderr)
            elif not re.match(r"#\d|INFO|WARNING|\s+NEW_FUNC", line):
                report += line
    inputs = re.search(r"number_of_executed_units: (\d+)", report)
    return int(inputs[1]) if inputs else 0, report if process.returncode else ""


def coverage(built: Path) -> dict[str, str]:
    """The lines of C that this run has reached."""
    merged = built / "profile"
    [library] = built.glob("ngh2/_core*.so")
    subprocess.run(["llvm-profdata", "merge", *built.glob("*.profraw"), "-o", merged], check=True)
    command = ["llvm-cov", "export", "-summary-only", f"-instr-profile={merged}", library]
    files = json.loads(subprocess.run(command, check=True, capture_output=True).stdout)["data"][0][
        "files"
    ]
    summaries = {}
    for name, path in PARTS.items():
        lines = [file["summary"]["lines"] for file in files if path in file["filename"]]
        covered, count = (sum(counts[key] for counts in lines) for key in ("covered", "count"))
        summaries[name] = f"{covered:,} of {count:,} lines of C ({covered / count:.0%})"
    return summaries


def find_planted() -> int:
    """Without any corpus, the fuzzer must find the fault that build.py plants."""
    inputs, report = fuzz(build(planted=True), "server", PLANTED_S)
    match = re.search(r"SUMMARY: AddressSanitizer: heap-buffer-overflow.*", report)
    print(
        f"found after {inputs:,} inputs: {match[0]}"
        if match
        else f"{report}The planted fault was not found."
    )
    return int(not match)


def main() -> int:
    """Fuzz the codec, and return the exit status."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--minutes", type=float, default=20.0, help="in all (%(default)s)")
    parser.add_argument("--role", choices=ROLES, help="only this one")
    parser.add_argument(
        "--planted", action="store_true", help="test the fuzzer: it must find a planted fault"
    )
    parser.add_argument(
        "--again", metavar="PATH", help="run only this input, or those in a folder; needs --role"
    )
    args = parser.parse_args()
    if args.again and not args.role:
        parser.error("--again needs --role, which is in the name of the file")
    if args.planted:
        return find_planted()
    built = build(planted=False)
    roles = [args.role] if args.role else ROLES
    if args.again:
        path = Path(args.again).absolute()
        inputs = sorted(path.iterdir()) if path.is_dir() else [path]
        process = start(built, args.role, *map(str, inputs))
        sys.stderr.write(process.communicate()[1])
        return int(bool(process.returncode))
    for old in built.glob("*.profraw"):
        old.unlink()
    for role in roles:
        corpus = CACHE / "corpus" / role
        corpus.mkdir(parents=True, exist_ok=True)
        before_s = os.times().children_user
        inputs, report = fuzz(built, role, max(1, round(60 * args.minutes / len(roles))), corpus)
        cpu_s = os.times().children_user - before_s
        verdict = "a finding" if report else "no finding"
        print(
            f"{report}as a {role}: {inputs:,} inputs in {cpu_s:,.0f} s of CPU time, {verdict}",
            flush=True,
        )
        if report:
            # A leak is found at the end, and has no input of its own.
            saved = re.search(r"Test unit written to (.+)", report)
            path = (Path(saved[1]) if saved else corpus).relative_to(ROOT)
            print(f'To replay: make -C tests/lab fuzz-codec FUZZ="--role {role} --again {path}"')
            return 1
    for name, lines in coverage(built).items():
        print(f"{name}: {lines}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
