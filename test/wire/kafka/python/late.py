"""late.py BOOTSTRAP NAME: commits one transaction and aborts the next."""
import sys

from confluent_kafka import Producer

servers, name = sys.argv[1:]
producer = Producer({'bootstrap.servers': servers, 'transactional.id': name})
producer.init_transactions(60)
for value, end in ('kept', producer.commit_transaction), ('aborted', producer.abort_transaction):
    producer.begin_transaction()
    producer.produce(name, value)
    assert producer.flush(60) == 0
    end(60)
