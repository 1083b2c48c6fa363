"""Sends a message through a broker whose telemetry goes to rotel, and checks what rotel passes on."""

import contextlib
import gzip
import http.server
import os
import socket
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request

from opentelemetry.proto.logs.v1.logs_pb2 import LogsData
from opentelemetry.proto.metrics.v1.metrics_pb2 import MetricsData
from opentelemetry.proto.trace.v1.trace_pb2 import Span, TracesData

NARAD = sys.argv[1]
ROTEL = os.environ["NARAD_ROTEL"]


class Backend(http.server.BaseHTTPRequestHandler):
    """Keeps what the collector passes on."""

    def do_POST(self):
        body = gzip.decompress(self.rfile.read(int(self.headers["Content-Length"])))
        if self.path == "/v1/traces":
            for resource in TracesData.FromString(body).resource_spans:
                self.server.spans.update({span.name: span for scope in resource.scope_spans for span in scope.spans})
        elif self.path == "/v1/metrics":
            for resource in MetricsData.FromString(body).resource_metrics:
                self.server.metrics.update({metric.name: metric for scope in resource.scope_metrics for metric in scope.metrics})
        else:
            for resource in LogsData.FromString(body).resource_logs:
                self.server.logs += [record for scope in resource.scope_logs for record in scope.log_records]
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_):
        pass


def free_ports(count):
    with contextlib.ExitStack() as stack:
        return [stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)]


def until(works, failure):
    for _ in range(600):
        with contextlib.suppress(OSError):
            if works():
                return
        time.sleep(0.1)
    sys.exit(f"collector: failed: {failure}")


@contextlib.contextmanager
def running(command, environment):
    with subprocess.Popen(command, env=environment, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        try:
            yield
        finally:
            process.kill()


def collect(protocol, span_names):
    """Produces and consumes a message. Returns the backend once it has these spans, metrics and log records."""
    backend = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Backend)
    backend.spans, backend.metrics, backend.logs = {}, {}, []
    threading.Thread(target=backend.serve_forever, daemon=True).start()
    api, over_grpc, over_http = free_ports(3)
    port = over_grpc if protocol == "grpc" else over_http
    collector = f"""start --otlp-grpc-endpoint 127.0.0.1:{over_grpc} --otlp-http-endpoint 127.0.0.1:{over_http}
        --otlp-exporter-endpoint http://127.0.0.1:{backend.server_port} --otlp-exporter-protocol http"""
    telemetry = {
        "OTEL_EXPORTER_OTLP_ENDPOINT": f"http://127.0.0.1:{port}",
        "OTEL_EXPORTER_OTLP_PROTOCOL": protocol,
        "OTEL_LOGS_EXPORTER": "otlp",
        "OTEL_METRIC_EXPORT_INTERVAL": "1000",
        "OTEL_BSP_SCHEDULE_DELAY": "200",
    }

    def ask(path, body=None):
        return urllib.request.urlopen(f"http://127.0.0.1:{api}{path}", body, timeout=30).read()

    with tempfile.TemporaryDirectory() as data, running([ROTEL, *collector.split()], {}):
        until(lambda: socket.create_connection(("127.0.0.1", port)), "rotel does not start")
        with running([NARAD, "serve", "--dev", "--addr", f"127.0.0.1:{api}", "--data-dir", data], telemetry):
            until(lambda: ask("/readyz"), "the broker does not start")
            ask("/v1/topics", b'{"name":"orders"}')
            ask("/v1/topics/orders/produce", b"an order")
            ask("/v1/topics/orders/consume?wait=10s")
            until(lambda: all(name in backend.spans for name in span_names), f"spans are missing over {protocol}")
            until(lambda: "narad_consumer_lag_messages" in backend.metrics, f"no metrics over {protocol}")
            until(lambda: backend.logs, f"no log over {protocol}")
    return backend


SPANS = {
    "POST /v1/topics/{topic}/produce": (Span.SPAN_KIND_SERVER, {"url.scheme", "server.address"}),
    "send orders": (Span.SPAN_KIND_PRODUCER, {"messaging.system"}),
    "commit orders": (Span.SPAN_KIND_INTERNAL, {"messaging.narad.offset"}),
    "receive orders": (Span.SPAN_KIND_CONSUMER, {"messaging.narad.offset"}),
}

for protocol in ["grpc", "http/protobuf"]:
    got = collect(protocol, SPANS)
    for name, (kind, attributes) in SPANS.items():
        span = got.spans[name]
        assert span.kind == kind and attributes <= {attribute.key for attribute in span.attributes}, span
    assert got.metrics["narad_consumer_lag_messages"].unit == "{message}"
    assert all(metric.unit != "1" for metric in got.metrics.values())
    assert all(record.time_unix_nano > 0 for record in got.logs)
    print(f"collector: {len(got.spans)} kinds of spans, {len(got.metrics)} metrics and {len(got.logs)} log records over {protocol}")
