"""The Kafka consumers of kafka-cost.ts. Usage: CLIENT ADDRESS PARTITIONS TOPIC...

Follows all partitions from offset 0, and prints a line for each record. librdkafka lists every partition in every request,
and kafka-python uses fetch sessions.
"""
import sys

client, address, partitions, *topics = sys.argv[1:]
assigned = [(topic, partition) for topic in topics for partition in range(int(partitions))]

if client == 'librdkafka':
    from confluent_kafka import Consumer, TopicPartition

    consumer = Consumer({'bootstrap.servers': address, 'group.id': 'follow', 'enable.auto.commit': False})
    consumer.assign([TopicPartition(topic, partition, 0) for topic, partition in assigned])
    while True:
        message = consumer.poll(1)
        if message is not None and not message.error():
            print(flush=True)
else:
    from kafka import KafkaConsumer, TopicPartition

    consumer = KafkaConsumer(bootstrap_servers=address, enable_auto_commit=False)
    consumer.assign([TopicPartition(*each) for each in assigned])
    for each in assigned:
        consumer.seek(TopicPartition(*each), 0)
    for message in consumer:
        print(flush=True)
