"""Produces the time and consumes it in a group until its input ends. Usage: ADDRESS TOPIC

Prints each consumed value, and exits on a fatal error.
"""
import select
import sys
import time

from confluent_kafka import Consumer, Producer

address, topic = sys.argv[1:]


def failed(error):
    assert not error.fatal(), error


common = {'bootstrap.servers': address, 'log_level': 0, 'reconnect.backoff.max.ms': 200, 'error_cb': failed}
producer = Producer({**common, 'enable.idempotence': True})
consumer = Consumer({**common, 'group.id': topic, 'auto.offset.reset': 'earliest', 'heartbeat.interval.ms': 200})
consumer.subscribe([topic])
while not select.select([sys.stdin], [], [], 0.05)[0]:
    producer.produce(topic, str(int(time.time() * 1000)))
    producer.poll(0)
    for message in consumer.consume(1000, 0):
        if message.error() is None:
            print(message.value().decode(), flush=True)
        else:
            failed(message.error())
