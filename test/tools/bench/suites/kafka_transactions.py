"""The librdkafka side of kafka-transactions.ts. Usage: MODE ADDRESS TOPIC PRODUCERS PARTITIONS VALUE_BYTES WARM_UP_S DURATION_S

`idempotent` and `periodic` produce as fast as they can, the latter with a commit every 100 ms. `small` commits one record
per partition. Prints one JSON object: the records and commits per second in the window, and all records.
"""
import json
import os
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import Producer

mode, address, topic = sys.argv[1:4]
producers, partitions, value_bytes = map(int, sys.argv[4:7])
warm_up, duration = map(float, sys.argv[7:9])
value = os.urandom(value_bytes)
ready = threading.Barrier(producers, timeout=120)
errors = []


def send(producer, count):
    for i in range(count):
        while True:
            try:
                producer.produce(topic, value, partition=i % partitions)
                break
            except BufferError:
                producer.poll(0.001)
    return count


def run_for(producer, seconds):
    """Returns the acknowledged records, the commits and the time that they took."""
    records = commits = 0
    start = time.monotonic()
    while time.monotonic() < start + seconds:
        if mode != 'idempotent':
            producer.begin_transaction()
        due = time.monotonic() + 0.1
        records += send(producer, partitions)
        while mode != 'small' and time.monotonic() < due:
            records += send(producer, 8 * partitions)
        if mode != 'idempotent':
            producer.commit_transaction(60)
            commits += 1
    if producer.flush(60) > 0 or errors:
        raise RuntimeError(f'records were not acknowledged: {errors[:1]}')
    return records, commits, time.monotonic() - start


def measure(number):
    producer = Producer({
        'bootstrap.servers': address,
        'enable.idempotence': True,
        'queue.buffering.max.messages': 6400,
        'delivery.report.only.error': True,
        'on_delivery': lambda error, _: error and errors.append(str(error)),
        **({} if mode == 'idempotent' else {'transactional.id': f'{topic}-{number}'}),
    })
    producer.list_topics(topic, timeout=30)
    if mode != 'idempotent':
        producer.init_transactions(60)
    earlier, _, _ = run_for(producer, warm_up)
    ready.wait()
    records, commits, seconds = run_for(producer, duration)
    return records / seconds, commits / seconds, earlier + records


with ThreadPoolExecutor(producers) as pool:
    totals = map(sum, zip(*pool.map(measure, range(producers))))
    print(json.dumps(dict(zip(['recordsPerSecond', 'commitsPerSecond', 'records'], totals))))
