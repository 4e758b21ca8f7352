"""late.py BOOTSTRAP NAME: commits two transactions and aborts the next."""
import sys

from confluent_kafka import Producer

servers, name = sys.argv[1:]
producer = Producer({'bootstrap.servers': servers, 'transactional.id': name})
producer.init_transactions(60)
for value in 'first', 'second', 'aborted':
    producer.begin_transaction()
    producer.produce(name, value)
    assert producer.flush(60) == 0
    end = producer.abort_transaction if value == 'aborted' else producer.commit_transaction
    end(60)
