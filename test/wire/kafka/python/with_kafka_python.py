"""kafka-python. Only the Debian interpreter has the modules for all codecs."""
from kafka import KafkaAdminClient, KafkaConsumer, KafkaProducer
from kafka.admin import ConfigResource, NewTopic
from kafka.codec import has_snappy
from scenario import *

base = {'bootstrap_servers': BOOTSTRAP}
admin = KafkaAdminClient(**base)
admin.create_topics([NewTopic(NAME, PARTITIONS, 3, topic_configs={'retention.ms': '86400000'})])
until('the topic is listed', lambda: NAME in admin.list_topics())
assert '86400000' in str(admin.describe_configs([ConfigResource('topic', NAME)]))


def produce(label, **options):
    producer = KafkaProducer(**base, **options)
    futures = [(producer.send(NAME, r[1], r[0], r[2], timestamp_ms=r[3]), r) for r in records(label)]
    sent = {(future.get(90).partition, future.get().offset): record for future, record in futures}
    producer.close()
    return sent


def consumer(**options):
    return KafkaConsumer(NAME, **base, group_id=NAME, auto_offset_reset='earliest', **options)


def consume(member, sent):
    found = []

    def poll():
        for batch in member.poll(1000).values():
            found.extend(((m.partition, m.offset), (m.key, m.value, m.headers, m.timestamp)) for m in batch)
        return len(found) >= len(sent)

    until('all records arrive', poll)
    assert_same(found, sent)


sent = {}
for codec in CODECS if has_snappy() else CODECS[:2]:
    sent.update(produce(codec, compression_type=codec))
first = consumer()
consume(first, sent)
first.close()

# A new member resumes at the offsets that the first one committed when it closed.
later = produce('later')
second = consumer()
consume(second, later)
assert sum(second.end_offsets(list(second.assignment())).values()) == len(sent) + len(later)
assert len(admin.describe_consumer_groups([NAME])[0].members) == 1
second.close()

assert (NAME, 'consumer') in [each[:2] for each in admin.list_consumer_groups()]
assert sum(each.offset for each in admin.list_consumer_group_offsets(NAME).values()) == len(sent) + len(later)
assert admin.delete_consumer_groups([NAME])[0][1].errno == 0
admin.delete_topics([NAME])
print('done')
