"""Measures what TLS and tracing cost a broker: `python3 tools/http-bench.py target/dist/narad tls|handshakes|tracing`.

Build first: `cargo build --release --workspace --bin narad --bin produce_load`. It also needs openssl; nginx for `handshakes`, and rotel
for `tracing`: `source .ci/common && install_rotel`. The servers run in turns, and each is compared with the first.
Their data is in the temporary directory: set TMPDIR to choose the disk. PRODUCE_LOAD sets the path of `produce_load`.
"""

import contextlib
import functools
import os
import pathlib
import re
import shutil
import socket
import statistics
import subprocess
import sys
import tempfile
import time

NARAD, JOB = os.path.abspath(sys.argv[1]), sys.argv[2]
LOAD = os.environ.get("PRODUCE_LOAD") or pathlib.Path(NARAD).with_name("produce_load")
TLS = {"NARAD_HTTP_TLS_CERT_FILE": "cert.pem", "NARAD_HTTP_TLS_KEY_FILE": "key.pem"}


def run(command):
    return subprocess.run(command.split(), check=True, capture_output=True, text=True).stdout


def start(command, port, environment=None):
    """Starts a server that runs until the end, and returns its process id once it listens."""
    process = cleanup.enter_context(subprocess.Popen(command.split(), env=environment or {}, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
    cleanup.callback(process.kill)
    for _ in range(100):
        time.sleep(0.1)
        with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port)):
            return process.pid
    sys.exit(f"does not start: {command}")


def broker(port, environment):
    pid = start(f"{NARAD} serve --dev --addr 127.0.0.1:{port} --data-dir data-{port}", port, environment)
    url = f"{'https' if environment is TLS else 'http'}://127.0.0.1:{port}"
    run(f"{NARAD} --server {url} --ca-file cert.pem topic add orders --partitions 6")
    return pid, url


def nginx(port):
    pathlib.Path("nginx.conf").write_text(f"""daemon off; master_process off; pid nginx.pid; events {{}} http {{ access_log off; server {{
        listen 127.0.0.1:{port} ssl; ssl_protocols TLSv1.3; ssl_certificate cert.pem; ssl_certificate_key key.pem; return 200; }} }}""")
    return start(f"{shutil.which('nginx')} -p . -c nginx.conf -e stderr", port), f"https://127.0.0.1:{port}"


def produce(connections):
    @functools.cache
    def client(url):
        command = [LOAD, url, "cert.pem", str(connections)]
        return cleanup.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))

    def load(url):
        print(file=client(url).stdin, flush=True)
        return int(client(url).stdout.readline())

    return load


def handshakes(url):
    report = run(f"openssl s_time -new -time 1 -www /healthz -connect {url.removeprefix('https://')}")
    return int(re.search(r"(\d+) connections in", report)[1])


def processor_time(pid):
    fields = pathlib.Path(f"/proc/{pid}/stat").read_text().split()
    return (int(fields[13]) + int(fields[14])) / os.sysconf("SC_CLK_TCK")


def compare(title, load, servers, rounds=61):
    for _, url in servers.values():
        load(url)
    rates, costs = {name: [] for name in servers}, {name: [] for name in servers}
    for _ in range(rounds):
        for name, (pid, url) in servers.items():
            begun, used = time.monotonic(), processor_time(pid)
            count = load(url)
            rates[name].append(count / (time.monotonic() - begun))
            costs[name].append(1e6 * (processor_time(pid) - used) / count)
    for name in servers:
        ratios = [own / first for own, first in zip(rates[name], next(iter(rates.values())))]
        rate, cost = statistics.median(rates[name]), statistics.median(costs[name])
        low, ratio, high = statistics.quantiles(ratios)
        print(f"{title}, {name}: {rate:.0f}/s, ratio {ratio:.2f} (quartiles {low:.2f}, {high:.2f}), {cost:.1f} µs of the server each")


with contextlib.ExitStack() as cleanup:
    os.chdir(cleanup.enter_context(tempfile.TemporaryDirectory()))
    run("""openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -keyout key.pem -out cert.pem -subj /CN=narad
        -addext basicConstraints=critical,CA:FALSE -addext subjectAltName=IP:127.0.0.1""")
    if JOB == "tls":
        servers = {"plain": broker(17940, {}), "TLS": broker(17941, TLS)}
        for connections in (1, 16, 64):
            compare(f"{connections} connections", produce(connections), servers)
    elif JOB == "handshakes":
        compare("handshakes", handshakes, {"nginx": nginx(17940), "narad": broker(17941, TLS)}, rounds=9)
    elif JOB == "tracing":
        agent = os.environ["NARAD_ROTEL"]
        start(f"{agent} start --exporter blackhole --otlp-grpc-endpoint 127.0.0.1:17948 --otlp-http-endpoint 127.0.0.1:17949", 17948)
        every = {"OTEL_EXPORTER_OTLP_ENDPOINT": "http://127.0.0.1:17948", "OTEL_EXPORTER_OTLP_PROTOCOL": "grpc"}
        some = every | {"OTEL_TRACES_SAMPLER": "parentbased_traceidratio", "OTEL_TRACES_SAMPLER_ARG": "0.01"}
        servers = {"no traces": broker(17940, {}), "1 %": broker(17941, some), "all": broker(17942, every)}
        for connections in (1, 64):
            compare(f"{connections} connections", produce(connections), servers)
    else:
        sys.exit(__doc__)
