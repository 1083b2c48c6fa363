"""A scheduler: messages that consumers get at their time. They survive a restart of the broker."""

import os
import time

import narad


def remind(reminder: narad.Message) -> None:
    task = reminder.json()
    print(f"after {time.time() - start:.1f} s: {task['text']}")
    if task["times"] > 1:
        # Wait until the next one is stored. If the program ends before the ack, a reminder comes twice, and never gets lost.
        reminders.send({**task, "times": task["times"] - 1}, delay=0.5).result()
    elif task["text"] == "stir the soup":
        worker.stop()


with narad.Client(os.environ.get("NARAD_URL", "http://127.0.0.1:7942")) as client:
    client.ensure_topic("reminders", partitions=1)
    reminders = client.producer("reminders")
    start = time.time()
    reminders.send({"text": "take the cake out of the oven", "times": 1}, delay=1)
    reminders.send({"text": "preheat the oven", "times": 1}, delay=0.2)
    reminders.send({"text": "stir the soup", "times": 3}, delay=0.5)

    worker = client.worker("reminders", remind, concurrency=1)
    worker.run()
