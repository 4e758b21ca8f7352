"""Produces numbered records until its input ends, then reads them back. Usage: ADDRESSES TOPIC PARTITIONS

Prints the number of acknowledged records as it goes, and `done` if each of them is stored once, in order, at its offset.
"""
import select
import sys
import time

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition

addresses, topic, partitions = sys.argv[1], sys.argv[2], int(sys.argv[3])
common = {'bootstrap.servers': addresses, 'log_level': 2}
sent = [0] * partitions
acknowledged = 0


def delivered(error, message):
    global acknowledged
    assert error is None, error
    assert int(message.value()) == message.offset(), (message.partition(), message.value(), message.offset())
    acknowledged += 1


# Small batches keep several requests in flight for each partition.
producer = Producer({**common, 'enable.idempotence': True, 'linger.ms': 0, 'batch.num.messages': 5, 'on_delivery': delivered})
while not select.select([sys.stdin], [], [], 0.01)[0]:
    for partition in range(partitions):
        for _ in range(8 if len(producer) < 400 else 0):
            producer.produce(topic, str(sent[partition]), partition=partition)
            sent[partition] += 1
    if producer.poll(0) > 0:
        print(acknowledged, flush=True)
assert producer.flush(120) == 0 and acknowledged == sum(sent)

consumer = Consumer({**common, 'group.id': topic, 'enable.auto.commit': False, 'enable.partition.eof': True})
consumer.assign([TopicPartition(topic, partition, 0) for partition in range(partitions)])
read = [0] * partitions
ended = set()
deadline = time.monotonic() + 120
while len(ended) < partitions:
    assert time.monotonic() < deadline, (read, sent)
    for message in consumer.consume(1000, 0.2):
        partition = message.partition()
        if message.error() is None:
            assert int(message.value()) == read[partition], (partition, message.value(), read[partition])
            read[partition] += 1
        elif message.error().code() == KafkaError._PARTITION_EOF:
            ended.add(partition)
assert read == sent, (read, sent)
print('done')
