"""aiokafka."""
import asyncio

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer
from aiokafka.admin import AIOKafkaAdminClient, NewTopic
from scenario import *

base = {'bootstrap_servers': BOOTSTRAP}


async def produce(label, **options):
    async with AIOKafkaProducer(**base, **options) as producer:
        futures = [(await producer.send(NAME, r[1], r[0], None, r[3], r[2]), r) for r in records(label)]
        return {((await future).partition, (await future).offset): record for future, record in futures}


async def consume(sent):
    async with AIOKafkaConsumer(NAME, **base, group_id=NAME, auto_offset_reset='earliest') as member:
        found = [await member.getone() for _ in sent]
    assert_same([((m.partition, m.offset), (m.key, m.value, list(m.headers), m.timestamp)) for m in found], sent)


async def listed(admin):
    """A node that is slow to catch up with the cluster metadata lists the topics that it knows."""
    while NAME not in await admin.list_topics():
        await asyncio.sleep(0.05)


async def main():
    admin = AIOKafkaAdminClient(**base)
    await admin.start()
    await admin.create_topics([NewTopic(NAME, PARTITIONS, 3)])
    await asyncio.wait_for(listed(admin), 90)
    sent = {}
    for codec in CODECS:
        sent.update(await produce(codec, compression_type=codec))
    await consume(sent)
    # A new member resumes at the offsets that the first one committed when it closed.
    later = await produce('later', enable_idempotence=True)
    await consume(later)
    offsets = await admin.list_consumer_group_offsets(NAME)
    assert sum(each.offset for each in offsets.values()) == len(sent) + len(later)
    await admin.delete_topics([NAME])
    await admin.close()
    print('done')


asyncio.run(main())
