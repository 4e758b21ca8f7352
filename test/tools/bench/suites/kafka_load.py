"""The librdkafka side of kafka.ts. Usage: MODE ADDRESS TOPIC PARTITIONS VALUE_BYTES IN_FLIGHT RATE WARM_UP_S DURATION_S CODEC

Values are random bytes if CODEC is `none`, and otherwise JSON that compresses about 15 times.
Prints one JSON object: the records per second in the window, all records, the CPU time, and the latencies if measured.
"""
import json
import os
import random
import struct
import sys
import threading
import time

from confluent_kafka import Consumer, Producer, TopicPartition, libversion

mode, address, topic = sys.argv[1:4]
partitions, value_bytes, in_flight, rate = map(int, sys.argv[4:8])
warm_up, duration = map(float, sys.argv[8:10])
codec = sys.argv[10]
errors = []
sent_bytes = 0


def order(choose):
    """An order with as many items as fit, padded to the size of a value."""
    fields = {'order': f'{choose.getrandbits(64):016x}', 'customer': choose.randrange(10**6), 'status': 'paid', 'items': []}
    while len(json.dumps(fields)) < value_bytes - 130:
        sku = choose.randrange(20)
        fields['items'].append({'sku': f'SKU-{sku:05}', 'name': f'Product number {sku}', 'quantity': choose.randrange(1, 4),
                                'price': 100 + 37 * sku, 'currency': 'EUR'})
    return json.dumps(fields).ljust(value_bytes).encode()


if codec == 'none':
    values = [os.urandom(value_bytes) for _ in range(256)]
else:
    # More than fit in a batch, so that none repeats within one.
    values = [order(random.Random(seed)) for seed in range(2048)]


def note_statistics(text):
    global sent_bytes
    sent_bytes = json.loads(text)['tx_bytes']


def open_producer(**more):
    producer = Producer({
        'bootstrap.servers': address,
        'enable.idempotence': True,
        'compression.type': codec,
        'queue.buffering.max.messages': in_flight,
        'delivery.report.only.error': True,
        'on_delivery': lambda error, _: error and errors.append(str(error)),
        **more,
    })
    producer.list_topics(topic, timeout=30)
    return producer


def open_consumer():
    return Consumer({
        'bootstrap.servers': address,
        'group.id': topic,
        'enable.auto.commit': False,
        # By default, librdkafka pauses for a second whenever it has prefetched 64 MiB.
        'fetch.queue.backoff.ms' if libversion()[1] >= 0x02020000 else 'fetch.error.backoff.ms': 10,
    })


def rewind(consumer):
    consumer.assign([TopicPartition(topic, partition, 0) for partition in range(partitions)])


def measure(step):
    """Repeats `step`, which returns the records completed so far. Returns the rate after the warm-up, and the total."""
    marks = []
    for seconds in (warm_up, duration):
        end = time.monotonic() + seconds
        done = step()
        while time.monotonic() < end:
            done = step()
        marks.append((time.monotonic(), done))
    (first_time, first), (last_time, last) = marks
    return {'perSecond': (last - first) / (last_time - first_time), 'records': last}


def produce():
    producer = open_producer(**{'statistics.interval.ms': 250, 'stats_cb': note_statistics})
    sent = 0

    def step():
        nonlocal sent
        try:
            for _ in range(100):
                producer.produce(topic, values[sent % len(values)], partition=sent // 100 % partitions)
                sent += 1
            producer.poll(0)
        except BufferError:
            # poll() returns at the first event, so waiting in it would take CPU time from the nodes.
            time.sleep(0.005)
            producer.poll(0)
        return sent - len(producer)

    result = measure(step)
    if producer.flush(60) > 0:
        errors.append('records were not acknowledged')
    time.sleep(0.3)
    producer.poll(0)
    return {**result, 'records': sent}


def consume():
    """Reads the records that `produce` has left, and starts over at their end."""
    consumer = open_consumer()
    total = sum(consumer.get_watermark_offsets(TopicPartition(topic, each), 30)[1] for each in range(partitions))
    read = 0

    def step():
        nonlocal read
        messages = consumer.consume(min(1000, total - read % total), 1)
        errors.extend(str(each.error()) for each in messages if each.error())
        read += len(messages)
        if messages and read % total == 0:
            rewind(consumer)
        return read

    rewind(consumer)
    result = measure(step)
    consumer.close()
    return result


def end_to_end():
    """Sends at a fixed rate. A latency counts from the time at which its record was due."""
    producer = open_producer(**{'linger.ms': 0})
    consumer = open_consumer()
    rewind(consumer)
    total = int((warm_up + duration) * rate)
    start = time.monotonic()
    latencies = []

    def send():
        for number in range(total):
            due = start + number / rate
            time.sleep(max(0, due - time.monotonic()))
            producer.produce(topic, struct.pack('d', due) + values[0][8:], partition=number % partitions)
            producer.poll(0)
        producer.flush(60)

    threading.Thread(target=send, daemon=True).start()
    for _ in range(total):
        message = consumer.poll(30)
        if message is None or message.error():
            sys.exit(f'a record did not arrive: {message and message.error()}')
        due = struct.unpack_from('d', message.value())[0]
        if due >= start + warm_up:
            latencies.append((time.monotonic() - due) * 1000)
    consumer.close()
    latencies.sort()
    at = lambda share: latencies[int(share * (len(latencies) - 1))]
    return {'perSecond': len(latencies) / duration, 'records': total, 'p50': at(0.5), 'p99': at(0.99)}


cpu = time.process_time()
outcome = {'produce': produce, 'consume': consume, 'end-to-end': end_to_end}[mode]()
if errors:
    sys.exit(f'{len(errors)} errors, such as: {errors[0]}')
print(json.dumps({**outcome, 'sentBytes': sent_bytes, 'cpuS': time.process_time() - cpu, 'version': libversion()[0]}))
