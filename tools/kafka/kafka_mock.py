"""Runs the mock cluster of librdkafka with one broker and one topic: `kafka_mock.py TOPIC PARTITIONS`.

It prints its address, and ends with its input. It keeps records only in memory, so it shows what a client can do.
"""

import ctypes
import sys

PRODUCER = 0


def main() -> None:
    topic, partitions = sys.argv[1:]
    # The library of `kcat`. Only its own functions can create a topic in the mock cluster.
    library = ctypes.CDLL("librdkafka.so.1")
    library.rd_kafka_new.restype = library.rd_kafka_mock_cluster_new.restype = ctypes.c_void_p
    library.rd_kafka_mock_cluster_bootstraps.restype = ctypes.c_char_p
    client = ctypes.c_void_p(library.rd_kafka_new(PRODUCER, None, ctypes.create_string_buffer(512), ctypes.c_size_t(512)))
    cluster = ctypes.c_void_p(library.rd_kafka_mock_cluster_new(client, 1))
    if error := library.rd_kafka_mock_topic_create(cluster, topic.encode(), int(partitions), 1):
        sys.exit(f"the mock cluster cannot create the topic: error {error}")
    print(library.rd_kafka_mock_cluster_bootstraps(cluster).decode(), flush=True)
    sys.stdin.read()


if __name__ == "__main__":
    main()
