"""Runs the reference libraries of Kafka's codecs for compression.integration.test.ts.

`samples` prints valid inputs as lines of CODEC BASE64. `decode` reads such lines. For each, it prints what every way of decoding
gives: the CRC-32 of the output, or `-` for an error. The first way is the one that defines the format.
"""
import base64
import gzip
import random
import struct
import sys
import zlib

import lz4.frame
import snappy
import zstandard

BYTES_MAX = 1 << 22
FRAMING = b'\x82SNAPPY\0' + struct.pack('>ii', 1, 1)


def samples():
    draw = random.Random(1)
    words = [draw.randbytes(draw.randrange(1, 12)) for _ in range(12)]
    letters = bytes(draw.choices(b'etaoin shr', k=400))
    for text in [b'\0' * 60, b''.join(draw.choices(words, k=30)), letters, b'ab' * 70_000]:
        yield 'gzip', gzip.compress(text, mtime=0)
        block = snappy.compress(text)
        yield 'snappy', block
        yield 'snappy', FRAMING + (struct.pack('>i', len(block)) + block) * 2
        for has_size in (False, True):
            yield 'lz4', lz4.frame.compress(text, block_linked=False, store_size=has_size)
            yield 'zstd', zstandard.ZstdCompressor(write_content_size=has_size).compress(text)
        stream = zstandard.ZstdCompressor(write_checksum=True).compressobj()
        yield 'zstd', stream.compress(text) + stream.flush()
    small_window = zstandard.ZstdCompressionParameters(window_log=10)
    stream = zstandard.ZstdCompressor(compression_params=small_window).compressobj()
    yield 'zstd', stream.compress(letters * 9) + stream.flush()


def in_pieces(create, pieces):
    """Decodes the first frame as a stream, and returns it with the input that follows."""
    decoder, output = create(), b''
    for index, piece in enumerate(pieces):
        output += decoder.decompress(piece)
        if decoder.eof:
            return output, (decoder.unused_data or b'') + b''.join(pieces[index + 1:])
    raise EOFError


def first_frame(create):
    return lambda data: in_pieces(create, [data[:5], data[5:]])[0]


def all_frames(create):
    def decode(data):
        output, rest = in_pieces(create, [data[:5], data[5:]])
        return output if rest == b'' else output + decode(rest)
    return decode


def snappy_blocks(data, is_framed):
    if not is_framed:
        return snappy.uncompress(data)
    output, at = b'', len(FRAMING)
    while at != len(data):
        (size,) = struct.unpack_from('>I', data, at)
        output += snappy.uncompress(data[at + 4:at + 4 + size])
        at += 4 + size
    return output


gzip_stream = lambda: zlib.decompressobj(31)
zstd_stream = lambda: zstandard.ZstdDecompressor().decompressobj()
WAYS = {
    'gzip': [first_frame(gzip_stream), gzip.decompress],
    'snappy': [
        lambda data: snappy_blocks(data, data.startswith(FRAMING[:8])),
        lambda data: snappy_blocks(data, data.startswith(FRAMING)),
    ],
    'lz4': [first_frame(lz4.frame.LZ4FrameDecompressor), all_frames(lz4.frame.LZ4FrameDecompressor)],
    'zstd': [
        first_frame(zstd_stream),
        all_frames(zstd_stream),
        lambda data: zstandard.ZstdDecompressor().decompress(data, max_output_size=BYTES_MAX),
    ],
}


def outcome(decode, data):
    try:
        return str(zlib.crc32(decode(data)))
    except Exception:
        return '-'


if sys.argv[1] == 'samples':
    for codec, data in samples():
        print(codec, base64.b64encode(data).decode())
else:
    for line in sys.stdin:
        codec, text = line.split(' ')
        print(*(outcome(decode, base64.b64decode(text)) for decode in WAYS[codec]))
