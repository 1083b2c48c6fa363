"""The check of Kafka's command-line tools. Each script of Kafka only starts one of these classes."""

import itertools
import re

from kafka_broker import PASSWORD, Broker, require
from tool_installs import Installed
from tool_steps import output_of, properties

CLASSES = {
    "acls": "org.apache.kafka.tools.AclCommand",
    "configs": "org.apache.kafka.tools.ConfigCommand",
    "console-consumer": "org.apache.kafka.tools.consumer.ConsoleConsumer",
    "share-groups": "org.apache.kafka.tools.consumer.group.ShareGroupCommand",
    "topics": "org.apache.kafka.tools.TopicCommand",
    "verifiable-producer": "org.apache.kafka.tools.VerifiableProducer",
}


def scripts(broker: Broker, installed: Installed) -> None:
    """Kafka's scripts log in by SCRAM. They create and change a topic, list the grants, and list, reset and delete a share group."""
    broker.admin("user", "add", "shop", "--grant=produce:orders", "--grant=consume:or*")
    numbers = itertools.count()

    def run(script: str, arguments: str, *expected: str) -> str:
        """Most scripts end with status 0 after an error too, so each must print what is `expected`."""
        number = next(numbers)
        module = "org.apache.kafka.common.security.scram.ScramLoginModule"
        login = {"security.protocol": "SASL_SSL", "ssl.truststore.type": "PEM", "ssl.truststore.location": broker.target.ca_file}
        login["sasl.mechanism"] = "SCRAM-SHA-512" if number % 2 else "SCRAM-SHA-256"
        login["sasl.jaas.config"] = f'{module} required username="admin" password="{PASSWORD}";'
        common = ["--bootstrap-server", broker.target.address, "--command-config", properties(broker, "admin", login)]
        output = output_of(broker, f"{number}-{script}", installed, CLASSES[script], *common, *arguments.split())
        for pattern in expected:
            require(re.search(pattern, output) is not None, f"`kafka-{script}.sh {arguments}` prints {pattern}:\n{output}")
        return output

    run("topics", "--create --topic orders --config message.timestamp.type=LogAppendTime --config max.message.bytes=16777216", "Created")
    run("configs", "--alter --topic orders --add-config retention.ms=600000", "Completed")
    run("topics", "--describe --topic orders", "retention.ms=600000")
    run("verifiable-producer", "--topic orders --max-messages 3", '"acked":3')
    run("console-consumer", "--topic orders --from-beginning --max-messages 3 --formatter-property print.timestamp=true", r"LogAppendTime:\d+\s+2")
    run("acls", "--list", r"name=or, patternType=PREFIXED.*\s+\(principal=User:shop, host=\*, operation=READ")

    broker.admin("topic", "create", "returns")
    run("share-groups", "--reset-offsets --group workers --topic orders --topic returns --to-earliest --execute", r"workers\s+orders\s+0\s+0")
    run("share-groups", "--describe --group workers", r"workers\s+orders\s+0\s+0\s+3")
    run("share-groups", "--delete-offsets --group workers --topic returns", r"returns\s+Successful")
    run("share-groups", "--list", "workers")
    run("share-groups", "--delete --group workers", "was successful")
    require("workers" not in broker.admin("topic", "groups", "orders"), "the topic has lost the group")
