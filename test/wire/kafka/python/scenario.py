"""What the scripts for the Python clients share. Each takes a bootstrap address and a name for its topic and group."""
import sys
import time

BOOTSTRAP, NAME = sys.argv[1:3]
CODECS = [None, 'gzip', 'snappy', 'lz4', 'zstd']
PARTITIONS = 3
TIMESTAMP = 1_700_000_000_000


def records(label):
    """Returns (key, value, headers, timestamp) tuples that compress well, and the null and empty cases."""
    plain = [(f'{label}{i}'.encode(), b'value ' * 50, [('h', b'%d' % i)], TIMESTAMP + i) for i in range(20)]
    return plain + [(None, b'', [], TIMESTAMP), (b'', None, [], TIMESTAMP)]


def assert_same(found, sent):
    """`sent` maps (partition, offset) to a record, and `found` lists such pairs in the order of their arrival."""
    assert dict(found) == sent and len(found) == len(sent), (found, sent)
    for partition in range(PARTITIONS):
        offsets = [offset for (each, offset), _ in found if each == partition]
        assert offsets == sorted(offsets), offsets


def until(what, condition):
    deadline = time.monotonic() + 90
    while not condition():
        assert time.monotonic() < deadline, f'timed out: {what}'
