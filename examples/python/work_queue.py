"""A work queue: failed jobs are tried again after a pause, and those that never succeed are kept for a look."""

import os
import threading

import narad


def resize(job: narad.Message) -> None:
    image = job.payload.decode()
    print(f"{image}: attempt {job.deliveries}")
    if image == "broken.png":
        raise ValueError("not an image")  # Each attempt waits twice as long as the one before.
    if image == "busy.png" and job.deliveries == 1:
        raise narad.Retry(after=0.1)
    if image == "secret.txt":
        raise narad.Reject("not for us")
    print(f"{image}: done")


def report(letter: narad.Message) -> None:
    image, headers = letter.payload.decode(), letter.headers
    print(f"dead: {image} after {headers['narad-dead-deliveries']}, {headers['narad-dead-reason']}")
    if image == "broken.png":  # A service would go on until it gets SIGTERM.
        resizer.stop()
        reporter.stop()


with narad.Client(os.environ.get("NARAD_URL", "http://127.0.0.1:7942")) as client:
    client.ensure_topic("resize-dead")
    client.ensure_topic("resize", dead_letter="resize-dead", max_deliveries=3)
    with client.producer("resize") as producer:
        for name in ["cat.png", "busy.png", "broken.png", "secret.txt", "dog.png"]:
            producer.send(name)

    resizer = client.worker("resize", resize, concurrency=1, backoff=0.2)
    reporter = client.worker("resize-dead", report)
    resizing = threading.Thread(target=resizer.run)
    resizing.start()
    reporter.run()
    resizing.join()
