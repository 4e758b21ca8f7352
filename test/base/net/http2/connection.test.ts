/** Tests a server connection without a network. conformance.test.ts covers the violations of RFC 9113 case by case. */
import assert from 'node:assert/strict'
import { afterEach, beforeEach, describe, it, mock } from 'node:test'
import {
  ack,
  block,
  Caller,
  type CallerOptions,
  callFrame,
  codes,
  dataFrame,
  endBlock,
  endHeaders,
  endStream,
  frame,
  okBlock,
  padded,
  pingFrame,
  preface,
  prioritized,
  reported,
  requestOf,
  resetFrame,
  type Served,
  settingsFrame,
  turn,
  types,
  uint32,
  windowFrame,
} from './caller.ts'

const headerTableSize = 1
const enablePush = 2
const initialWindow = 4
const frameSizeMax = 5
const windowMax = 2 ** 31 - 1

/** Asserts that the connection ends with `code` and that everything is closed exactly once. */
async function ends(code: number, caller: Caller, ...frames: Buffer[]): Promise<void> {
  const received = await caller.exchange(...frames)
  const bye = received.filter(each => each.startsWith('goaway'))
  assert.equal(bye.length, 1, `${received.slice(-10)}`)
  assert.equal(Number(bye[0]!.split(' ')[2]), code, bye[0])
  assert.equal(received.at(-1), bye[0])
  assert.ok(caller.socket.isEnded)
  assert.equal(caller.closings.length, 1)
  assert.equal(typeof caller.closings[0], 'string')
  for (const call of caller.served) assert.equal(call.closings.length, 1)
  // Further frames are ignored.
  assert.deepEqual(await caller.exchange(pingFrame(), callFrame(99)), [])
  caller.socket.destroy()
  await turn()
  assert.equal(caller.closings.length, 1)
}

/** Like `ends`, for a connection that has sent its settings. */
async function rejects(code: number, ...frames: Buffer[]): Promise<void> {
  await ends(code, await Caller.greeted(), ...frames)
}

/** Responds at once with the given number of bytes. */
const responding =
  (bytes: number): NonNullable<CallerOptions['onCall']> =>
  ({ stream }) => {
    stream.respond(okBlock)
    stream.write(Buffer.alloc(bytes, 7))
    stream.finish(endBlock)
  }

const bytesOf = (reported: readonly string[], stream: number) =>
  reported
    .filter(each => each.startsWith(`data ${stream} `))
    .reduce((sum, each) => sum + Number(each.split(' ')[2]), 0)

describe('the start of a connection', () => {
  const handshake = Buffer.concat([preface, settingsFrame(), callFrame(1, endStream)])
  const settled = ['settings', 'window 0 65537', 'settings ack']

  it('gets settings, a window update and the acknowledgment in response', async () => {
    const caller = new Caller()
    assert.deepEqual(await caller.exchange(preface, settingsFrame()), settled)
    assert.equal(caller.receivedSettings, 1)
    assert.deepEqual(await caller.exchange(settingsFrame()), ['settings ack'])
    assert.equal(caller.receivedSettings, 1)
  })

  it('announces the stream window, the stream limit and the header size limit', async () => {
    const [first] = await new Caller().received()
    const values = new Map<number, number>()
    for (let at = 0; at < first!.payload.byteLength; at += 6)
      values.set(first!.payload.readUInt16BE(at), first!.payload.readUInt32BE(at + 2))
    assert.deepEqual(Object.fromEntries(values), { 3: 5, 4: 128 * 1024, 6: 65_535 })
  })

  it('needs no window update if the windows have their default size', async () => {
    assert.deepEqual((await new Caller({ receiveWindowBytes: 65_535 }).received()).map(reported), [
      'settings',
    ])
  })

  it('may be split anywhere', async () => {
    for (let at = 1; at < handshake.byteLength; at++) {
      const caller = new Caller()
      caller.socket.come(handshake.subarray(0, at))
      await turn()
      caller.socket.come(handshake.subarray(at))
      assert.deepEqual((await caller.received()).map(reported), settled)
      assert.equal(caller.served[0]?.completed, 1, `${at}`)
    }
    const caller = new Caller()
    await turn()
    for (const byte of handshake) caller.socket.come(Buffer.of(byte))
    assert.deepEqual((await caller.received()).map(reported), settled)
    assert.equal(caller.served[0]?.completed, 1)
  })

  it('must be the HTTP/2 preface, and the first wrong byte closes the connection', async () => {
    for (let at = 0; at < preface.byteLength; at++) {
      const wrong = Buffer.from(preface.subarray(0, at + 1))
      wrong[at]! ^= 1
      await ends(codes.protocol, new Caller(), wrong)
    }
    await ends(codes.protocol, new Caller(), Buffer.from('GET / HTTP/1.1\r\n\r\n'))
  })

  it('has settings as its first frame', async () => {
    for (const first of [pingFrame(), windowFrame(0, 1), callFrame(1), frame(99, 0, 0), dataFrame(1, 'x')])
      await ends(codes.protocol, new Caller(), preface, first)
    // An acknowledgment of our settings does not count as the client's settings.
    await ends(codes.protocol, new Caller(), preface, frame(types.settings, ack, 0), pingFrame())
  })

  it('may be interrupted, which closes the connection once', async () => {
    for (const at of [0, 5, 24, 30, handshake.byteLength]) {
      const caller = new Caller()
      await caller.send(handshake.subarray(0, at))
      caller.socket.push(null)
      await turn()
      await turn()
      assert.ok(caller.socket.destroyed)
      assert.deepEqual(caller.closings, [null])
      for (const call of caller.served) assert.deepEqual(call.closings, [true])
    }
  })
})

describe('a frame', () => {
  const eight = Buffer.alloc(8)

  it('of a wrong length ends the connection with FRAME_SIZE_ERROR', async () => {
    const call = callFrame(1)
    const wrong: readonly Buffer[][] = [
      [frame(types.data, 0, 1, Buffer.alloc(16_385))],
      [call, frame(types.data, padded, 1)],
      [frame(types.headers, endHeaders | padded, 1)],
      [frame(types.headers, endHeaders | prioritized, 1, Buffer.alloc(4))],
      [frame(types.priority, 0, 1, Buffer.alloc(4))],
      [frame(types.priority, 0, 1, Buffer.alloc(6))],
      [call, frame(types.reset, 0, 1, Buffer.alloc(3))],
      [call, frame(types.reset, 0, 1, Buffer.alloc(5))],
      [frame(types.settings, 0, 0, Buffer.alloc(5))],
      [frame(types.settings, 0, 0, Buffer.alloc(7))],
      [frame(types.settings, ack, 0, Buffer.alloc(6))],
      [frame(types.ping, 0, 0, Buffer.alloc(7))],
      [frame(types.ping, ack, 0, Buffer.alloc(9))],
      [frame(types.goAway, 0, 0, Buffer.alloc(7))],
      [frame(types.windowUpdate, 0, 0, Buffer.alloc(3))],
      [call, frame(types.windowUpdate, 0, 1, Buffer.alloc(5))],
      [frame(99, 0, 0, Buffer.alloc(16_385))],
    ]
    for (const frames of wrong) await rejects(codes.frameSize, ...frames)
  })

  it('of 16384 bytes is accepted', async () => {
    const caller = await Caller.greeted()
    await caller.send(
      callFrame(1),
      dataFrame(1, Buffer.alloc(16_384, 1)),
      frame(99, 0, 0, Buffer.alloc(16_384)),
    )
    assert.equal(caller.served[0]!.bytes, 16_384)
  })

  it('of an unknown type is ignored, as are unknown flags, priorities and the reserved bit', async () => {
    const caller = await Caller.greeted()
    const odd = [
      frame(10, 255, 0, 'alternative'),
      frame(99, 255, 1, 'x'),
      frame(255, 0, 2 ** 31 - 1),
      frame(types.priority, 0, 1, Buffer.alloc(5)),
      frame(types.priority, 255, 2 ** 31 - 1, Buffer.alloc(5)),
      frame(types.windowUpdate, 255, 0, uint32(2 ** 31 + 1)),
      frame(types.ping, ack, 0, eight),
      settingsFrame([9, 9], [255, 2 ** 32 - 1]),
    ]
    assert.deepEqual(await caller.exchange(...odd), ['settings ack'])
    const call = callFrame(1)
    call[5]! |= 0x80
    call[4]! |= 0x50
    assert.deepEqual(await caller.exchange(call, dataFrame(1, 'x', endStream | 0x56)), [])
    assert.deepEqual([caller.served[0]!.body.toString(), caller.served[0]!.completed], ['x', 1])
  })

  it('is reassembled from any number of chunks', async () => {
    const caller = await Caller.greeted()
    const body = Buffer.from(Array.from({ length: 3_000 }, (_, i) => i))
    const bytes = Buffer.concat([
      callFrame(1),
      dataFrame(1, body.subarray(0, 1000)),
      dataFrame(1, body.subarray(1000)),
    ])
    for (const byte of bytes) caller.socket.come(Buffer.of(byte))
    await turn()
    assert.deepEqual(caller.served[0]!.body, body)
  })
})

describe('settings', () => {
  it('are acknowledged one by one', async () => {
    const caller = await Caller.greeted()
    const three = Array.from({ length: 3 }, () => settingsFrame([initialWindow, 100], [3, 7]))
    assert.deepEqual(await caller.exchange(...three), ['settings ack', 'settings ack', 'settings ack'])
  })

  it('at their limits are accepted', async () => {
    const caller = await Caller.greeted()
    const values = [
      ...[[enablePush, 0] as const, [enablePush, 1] as const, [frameSizeMax, 16_384] as const],
      ...[
        [frameSizeMax, 2 ** 24 - 1] as const,
        [initialWindow, windowMax] as const,
        [headerTableSize, 0] as const,
      ],
    ]
    assert.deepEqual(await caller.exchange(settingsFrame(...values)), ['settings ack'])
  })

  it('for the table size make the next headers announce an empty table', async () => {
    const caller = await Caller.greeted({ onCall: ({ stream }) => stream.respond(okBlock, true) })
    const [plain] = await caller.send(callFrame(1, endStream))
    assert.deepEqual(plain!.payload, okBlock)
    const received = await caller.send(
      settingsFrame([headerTableSize, 100]),
      callFrame(3, endStream),
      callFrame(5, endStream),
    )
    assert.deepEqual(
      received.slice(1).map(each => each.payload),
      [Buffer.concat([Buffer.of(0x20), okBlock]), okBlock],
    )
  })
})

describe('the headers of a call', () => {
  const long = Buffer.concat([requestOf('/direct'), block('x-long', 'x'.repeat(40_000))])

  it('may be padded and have a priority', async () => {
    const caller = await Caller.greeted()
    const plain = requestOf('/direct')
    const priority = Buffer.alloc(5, 0x81)
    await caller.send(
      frame(types.headers, endHeaders | padded, 1, Buffer.concat([Buffer.of(7), plain, Buffer.alloc(7)])),
      frame(types.headers, endHeaders | prioritized, 3, Buffer.concat([priority, plain])),
      frame(
        types.headers,
        endHeaders | padded | prioritized,
        5,
        Buffer.concat([Buffer.of(255), priority, plain, Buffer.alloc(255)]),
      ),
    )
    assert.deepEqual(
      caller.served.map(({ stream, list }) => [stream.id, list[5]]),
      [
        [1, '/direct'],
        [3, '/direct'],
        [5, '/direct'],
      ],
    )
  })

  it('end the connection with PROTOCOL_ERROR if the padding exceeds the frame', async () => {
    await rejects(codes.protocol, frame(types.headers, endHeaders | padded, 1, [2, 0]))
    await rejects(codes.protocol, callFrame(1), frame(types.data, padded, 1, [2, 0]))
    await rejects(codes.protocol, callFrame(1), frame(types.data, padded, 1, [255]))
  })

  it('end the connection with COMPRESSION_ERROR if they are malformed, even for a closed call', async () => {
    await rejects(codes.compression, frame(types.headers, endHeaders, 1, [0x80]))
    await rejects(codes.compression, callFrame(1), frame(types.headers, endHeaders, 1, [0x80]))
    await rejects(codes.compression, callFrame(1), resetFrame(1), frame(types.headers, endHeaders, 1, [0x80]))
    await rejects(
      codes.compression,
      frame(types.headers, 0, 1, [0]),
      frame(types.continuation, endHeaders, 1, [9]),
    )
  })

  it('may continue in further frames, wherever they are split', async () => {
    const caller = await Caller.greeted()
    await caller.send(
      frame(types.headers, endStream, 1, long.subarray(0, 16_384)),
      frame(types.continuation, 0, 1, long.subarray(16_384, 32_768)),
      frame(types.continuation, endHeaders, 1, long.subarray(32_768)),
      frame(types.headers, 0, 3),
      frame(types.continuation, 0, 3),
      frame(types.continuation, 0, 3, long.subarray(0, 3)),
      frame(types.continuation, 0, 3, long.subarray(3, 16_000)),
      frame(types.continuation, 0, 3, long.subarray(16_000, 32_000)),
      frame(types.continuation, 0, 3, long.subarray(32_000)),
      frame(types.continuation, endHeaders, 3),
    )
    const [one, other] = caller.served
    assert.deepEqual([one!.list.at(-1)!.length, one!.completed], [40_000, 1])
    assert.deepEqual([other!.list.at(-1)!.length, other!.completed], [40_000, 0])
  })

  it('end the connection with PROTOCOL_ERROR if another frame interrupts them', async () => {
    const started = frame(types.headers, 0, 1, requestOf('/direct'))
    const between = [
      pingFrame(),
      dataFrame(1, 'x'),
      callFrame(3),
      settingsFrame(),
      windowFrame(0, 1),
      frame(99, 0, 0),
    ]
    for (const each of [...between, frame(types.continuation, endHeaders, 3), resetFrame(1)])
      await rejects(codes.protocol, started, each)
    await rejects(codes.protocol, callFrame(1), frame(types.continuation, endHeaders, 1))
  })

  it('end the connection with ENHANCE_YOUR_CALM if they never end', async () => {
    const part = Buffer.alloc(16_384)
    const large = Array.from({ length: 65 }, () => frame(types.continuation, 0, 1, part))
    await rejects(codes.enhanceYourCalm, frame(types.headers, 0, 1), ...large)
    const empty = Array.from({ length: 257 }, () => frame(types.continuation, 0, 1))
    await rejects(codes.enhanceYourCalm, frame(types.headers, 0, 1), ...empty)
  })

  it('end only their call with ENHANCE_YOUR_CALM if they expand beyond the limit, even in mid-call', async () => {
    const entry = Buffer.concat([Buffer.from('4001617f811d', 'hex'), Buffer.alloc(3840, 'x')])
    const many = Buffer.concat([requestOf('/direct'), entry, Buffer.alloc(20, 0xbe)])
    const caller = await Caller.greeted()
    assert.deepEqual(await caller.exchange(frame(types.headers, endHeaders | endStream, 1, many)), [
      'reset 1 11',
    ])
    // The entries that they add to the table remain available to other calls.
    const short = Buffer.concat([requestOf('/direct'), Buffer.of(0xbe)])
    await caller.send(frame(types.headers, endHeaders, 3, short))
    assert.deepEqual(caller.served[0]!.list.slice(-2), ['a', 'x'.repeat(3840)])
    assert.equal(caller.connection.openStreams, 1)
    assert.deepEqual(
      await caller.exchange(
        // The call is already closed, so there is no second notification.
        frame(types.headers, endHeaders | endStream, 1, many),
        frame(types.headers, endHeaders | endStream, 3, many),
      ),
      ['reset 3 11'],
    )
    assert.deepEqual(caller.served[0]!.closings, [true])
  })

  it('beyond the stream limit cause only that call to be refused', async () => {
    const caller = await Caller.greeted()
    const received = await caller.exchange(...[1, 3, 5, 7, 9, 11, 13].map(id => callFrame(id)))
    assert.deepEqual(received, ['reset 11 7', 'reset 13 7'])
    assert.equal(caller.connection.openStreams, 5)
    // Frames of a refused call that are still in transit are discarded.
    assert.deepEqual(
      await caller.exchange(dataFrame(11, 'x', endStream), windowFrame(13, 5), resetFrame(13)),
      [],
    )
    caller.served[0]!.stream.reset(codes.cancel)
    assert.deepEqual(await caller.exchange(callFrame(15)), ['reset 1 8'])
    assert.equal(caller.served.length, 6)
  })

  it('end the connection if their stream ID is lower than an earlier one', async () => {
    await rejects(codes.protocol, callFrame(5), callFrame(3))
    await rejects(codes.protocol, callFrame(3), callFrame(1))
    await rejects(codes.streamClosed, callFrame(1), callFrame(3), resetFrame(1), callFrame(1))
  })

  it('are counted as they arrive, and end only their call with ENHANCE_YOUR_CALM beyond 64 KiB', async () => {
    const counts: number[] = []
    const caller = await Caller.greeted({ onHeld: bytes => counts.push(bytes) })
    const parts = Array.from({ length: 50 }, () => block('x-long', 'x'.repeat(15_000)))
    const list = Buffer.concat([requestOf('/'), block('x', 'y')])
    const received = await caller.exchange(
      callFrame(1),
      frame(types.headers, 0, 3, list),
      ...parts.map((part, i) => frame(types.continuation, i === 49 ? endHeaders : 0, 3, part)),
      callFrame(5, endStream),
    )
    assert.deepEqual(received, ['reset 3 11'])
    assert.deepEqual(
      caller.served.map(each => each.closings),
      [[], []],
    )
    assert.ok(Math.max(...counts) > 15_000)
    assert.equal(
      counts.reduce((sum, each) => sum + each, 0),
      0,
    )
    await caller.send(frame(types.headers, 0, 7, list))
    caller.socket.destroy()
    await turn()
    assert.equal(
      counts.reduce((sum, each) => sum + each, 0),
      0,
    )
  })

  it('end the request if they are sent again as trailers, and the call otherwise', async () => {
    const caller = await Caller.greeted()
    const trailers = (id: number, flags: number) =>
      frame(types.headers, endHeaders | flags, id, block('x', 'y'))
    assert.deepEqual(await caller.exchange(callFrame(1), dataFrame(1, 'x'), trailers(1, endStream)), [])
    assert.deepEqual([caller.served[0]!.completed, caller.served[0]!.closings], [1, []])
    assert.deepEqual(await caller.exchange(callFrame(3), trailers(3, 0)), ['reset 3 1'])
    assert.deepEqual([caller.served[1]!.completed, caller.served[1]!.closings], [0, [true]])
  })
})

describe('a call whose request has ended', () => {
  it('rejects further data and headers with STREAM_CLOSED, while other calls continue', async () => {
    const again = frame(types.headers, endHeaders | endStream, 1, block('x', 'y'))
    for (const more of [dataFrame(1, 'x'), dataFrame(1, '', endStream), again])
      for (const whole of [[callFrame(1, endStream)], [callFrame(1), dataFrame(1, 'x', endStream)]]) {
        const caller = await Caller.greeted()
        assert.deepEqual(await caller.exchange(...whole, more, callFrame(3)), ['reset 1 5'])
        assert.deepEqual([caller.served[0]!.completed, caller.served[0]!.closings], [1, [true]])
      }
  })

  it('may be canceled, and its window may grow', async () => {
    const caller = await Caller.greeted()
    assert.deepEqual(await caller.exchange(callFrame(1, endStream), windowFrame(1, 5), resetFrame(1)), [])
    assert.deepEqual(caller.served[0]!.closings, [true])
    assert.equal(caller.connection.openStreams, 0)
  })

  it('is closed after its response, and then only data and headers are rejected', async () => {
    const caller = await Caller.greeted({ onCall: responding(3) })
    assert.deepEqual(await caller.exchange(callFrame(1, endStream)), [
      'headers 1',
      'data 1 3',
      'headers 1 end',
    ])
    assert.deepEqual(caller.served[0]!.closings, [false])
    assert.equal(caller.connection.openStreams, 0)
    assert.deepEqual(
      await caller.exchange(
        windowFrame(1, 5),
        resetFrame(1),
        frame(types.priority, 0, 1, Buffer.alloc(5)),
        dataFrame(1, 'x'),
      ),
      ['reset 1 5'],
    )
    assert.deepEqual(caller.served[0]!.closings, [false])
    const other = await Caller.greeted({ onCall: responding(3) })
    await other.send(callFrame(1, endStream))
    await ends(codes.streamClosed, other, callFrame(1, endStream))
  })
})

describe('a call that gets its response before its request ends', () => {
  it('counts against the stream limit until the request ends, and the rest of the request is read', async () => {
    const caller = await Caller.greeted({ onCall: ({ stream }) => stream.respond(okBlock, true) })
    assert.deepEqual(await caller.exchange(callFrame(1)), ['headers 1 end'])
    const [call] = caller.served
    assert.deepEqual([call!.closings, call!.flushCount, caller.connection.openStreams], [[], 1, 1])
    const received: string[] = []
    for (let i = 0; i < 64; i++) received.push(...(await caller.exchange(dataFrame(1, Buffer.alloc(16_000)))))
    assert.ok(received.length > 10 && received.every(each => each.startsWith('window ')), `${received}`)
    assert.deepEqual(await caller.exchange(windowFrame(1, 5), resetFrame(1)), [])
    assert.deepEqual([call!.bytes, call!.completed, call!.closings], [0, 0, [true]])
  })

  it('has its request read even if it was paused or the response waited for a window', async () => {
    const caller = await Caller.greeted({ onCall: ({ stream }) => stream.hold() }, [initialWindow, 10])
    await caller.send(callFrame(1), ...Array.from({ length: 8 }, () => dataFrame(1, Buffer.alloc(16_000))))
    responding(11)(caller.served[0]!)
    assert.deepEqual((await caller.received()).map(reported), ['headers 1', 'data 1 10'])
    assert.equal(caller.connection.openStreams, 1)
    assert.deepEqual(await caller.exchange(windowFrame(1, 1)), ['data 1 1', 'headers 1 end'])
    assert.deepEqual([caller.served[0]!.closings, caller.connection.openStreams], [[], 1])
  })
})

describe('the stream slot of a call', () => {
  it('is freed when both sides have ended, and the handler is notified once the output is flushed', async () => {
    const caller = await Caller.greeted({ streamsMax: 1 })
    await caller.send(callFrame(1, endStream))
    caller.socket.isStuck = true
    responding(10)(caller.served[0]!)
    await turn()
    const { closings } = caller.served[0]!
    assert.deepEqual([caller.connection.openStreams, caller.served[0]!.flushCount, closings], [0, 0, []])
    await caller.send(callFrame(3))
    assert.equal(caller.served.length, 2)
    caller.socket.unstick()
    await caller.received()
    assert.deepEqual([caller.served[0]!.flushCount, closings], [1, [false]])
  })

  it('causes no further notifications after a reset, even if data is still being sent', async () => {
    const caller = await Caller.greeted({ onCall: responding(10) })
    caller.socket.isStuck = true
    await caller.send(callFrame(1, endStream), windowFrame(0, 0))
    const [call] = caller.served
    assert.deepEqual([call!.flushCount, call!.closings], [0, [true]])
    caller.socket.isStuck = false
    caller.socket.unstick()
    await caller.received()
    assert.ok(caller.socket.isEnded)
    assert.deepEqual([call!.flushCount, call!.closings], [0, [true]])
  })
})

describe('a response', () => {
  it('that exceeds the windows is sent as they grow, followed by its trailers', async () => {
    const caller = await Caller.greeted({ onCall: responding(100_000) }, [initialWindow, 1000])
    assert.deepEqual(await caller.exchange(callFrame(1, endStream)), ['headers 1', 'data 1 1000'])
    assert.deepEqual(await caller.exchange(windowFrame(1, 1)), ['data 1 1'])
    assert.deepEqual(await caller.exchange(windowFrame(0, 50_000)), [])
    assert.deepEqual(await caller.exchange(windowFrame(1, 20_000)), ['data 1 16384', 'data 1 3616'])
    assert.deepEqual(caller.served[0]!.closings, [])
    const rest = await caller.exchange(windowFrame(1, 100_000))
    assert.deepEqual([bytesOf(rest, 1), rest.at(-1)], [78_999, 'headers 1 end'])
    assert.deepEqual(caller.served[0]!.closings, [false])
  })

  it('is sent byte by byte if the windows grow byte by byte', async () => {
    const caller = await Caller.greeted({ onCall: responding(100) }, [initialWindow, 0])
    assert.deepEqual(await caller.exchange(callFrame(1, endStream)), ['headers 1'])
    for (let i = 1; i < 100; i++) assert.deepEqual(await caller.exchange(windowFrame(1, 1)), ['data 1 1'])
    assert.deepEqual(await caller.exchange(windowFrame(1, 1)), ['data 1 1', 'headers 1 end'])
  })

  it('needs no window if it is empty', async () => {
    const caller = await Caller.greeted({ onCall: responding(0) }, [initialWindow, 0])
    assert.deepEqual(await caller.exchange(callFrame(1, endStream)), ['headers 1', 'headers 1 end'])
  })

  it('shares the connection window with others, one frame each in turn', async () => {
    const caller = await Caller.greeted({ onCall: responding(200_000) }, [initialWindow, windowMax])
    const first = await caller.exchange(
      callFrame(1, endStream),
      callFrame(3, endStream),
      callFrame(5, endStream),
    )
    assert.equal(bytesOf(first, 1), 65_535)
    const second = await caller.exchange(windowFrame(0, 4 * 16_384))
    assert.deepEqual(second, ['data 1 16384', 'data 3 16384', 'data 5 16384', 'data 1 16384'])
    assert.deepEqual(await caller.exchange(windowFrame(0, 1)), ['data 3 1'])
    assert.deepEqual(await caller.exchange(windowFrame(0, 1)), ['data 5 1'])
    // A call that has used up its own window is skipped.
    const rest = await caller.exchange(windowFrame(0, 1_000_000))
    for (const [id, sent] of [
      [1, 65_535 + 32_768],
      [3, 16_385],
      [5, 16_385],
    ] as const)
      assert.equal(bytesOf(rest, id), 200_000 - sent)
  })

  it('waits if settings make its window negative', async () => {
    const caller = await Caller.greeted({ onCall: responding(50_000) }, [initialWindow, 20_000])
    assert.equal(bytesOf(await caller.exchange(callFrame(1, endStream)), 1), 20_000)
    assert.deepEqual(await caller.exchange(settingsFrame([initialWindow, 5_000])), ['settings ack'])
    // The window is at -15000.
    assert.deepEqual(await caller.exchange(windowFrame(1, 15_000)), [])
    assert.deepEqual(await caller.exchange(windowFrame(1, 10)), ['data 1 10'])
    assert.deepEqual(await caller.exchange(settingsFrame([initialWindow, 5_005])), [
      'settings ack',
      'data 1 5',
    ])
    assert.deepEqual(await caller.exchange(settingsFrame([initialWindow, 0])), ['settings ack'])
    const rest = await caller.exchange(settingsFrame([initialWindow, 60_000]))
    assert.deepEqual([bytesOf(rest, 1), rest.at(-1)], [29_985, 'headers 1 end'])
  })

  it('in many parts is sent intact and in order, and each part is reported once it is flushed', async () => {
    const taken: number[] = []
    const caller = await Caller.greeted(
      {
        onCall: ({ stream }) => {
          stream.respond(okBlock)
          for (let i = 0; i < 200; i++) stream.write(Buffer.alloc(i * 13, i), () => taken.push(i))
          stream.finish(endBlock)
        },
      },
      [initialWindow, 1_000],
    )
    const data: Buffer[] = []
    const note = async (...frames: Buffer[]) => {
      for (const each of await caller.send(...frames)) if (each.type === types.data) data.push(each.payload)
    }
    await note(callFrame(1, endStream))
    for (let i = 0; caller.served[0]!.closings.length === 0; i++) {
      assert.ok(i < 2000)
      await note(windowFrame(1, 1 + ((i * 7919) % 1500)), windowFrame(0, 1 + ((i * 104_729) % 1500)))
    }
    assert.deepEqual(
      taken,
      Array.from({ length: 200 }, (_, i) => i),
    )
    assert.deepEqual(
      Buffer.concat(data),
      Buffer.concat(Array.from({ length: 200 }, (_, i) => Buffer.alloc(i * 13, i))),
    )
  })

  it('sends nothing if it is repeated, has ended or was canceled', async () => {
    const caller = await Caller.greeted()
    await caller.send(callFrame(1, endStream), callFrame(3))
    const { stream } = caller.served[0]!
    stream.respond(okBlock)
    stream.respond(okBlock)
    stream.finish(endBlock)
    stream.finish(endBlock)
    stream.write(Buffer.from('x'))
    stream.respond(okBlock, true)
    assert.deepEqual((await caller.received()).map(reported), ['headers 1', 'headers 1 end'])
    stream.reset(codes.cancel)
    await caller.send(resetFrame(3))
    const other = caller.served[1]!.stream
    other.respond(okBlock)
    other.write(Buffer.from('x'))
    other.finish(endBlock)
    other.reset(codes.cancel)
    assert.deepEqual((await caller.received()).map(reported), [])
    assert.deepEqual(
      caller.served.map(each => each.closings),
      [[false], [true]],
    )
  })

  it('may have headers of any length', async () => {
    const long = block(':status', '200', 'x', 'y'.repeat(50_000))
    const caller = await Caller.greeted({ onCall: ({ stream }) => stream.respond(long, true) }, [
      headerTableSize,
      0,
    ])
    const frames = await caller.send(callFrame(1, endStream))
    assert.deepEqual(
      frames.map(each => [each.type, each.flags, each.payload.byteLength <= 16_384]),
      [
        [types.headers, endStream, true],
        [types.continuation, 0, true],
        [types.continuation, 0, true],
        [types.continuation, endHeaders, true],
      ],
    )
    assert.deepEqual(Buffer.concat(frames.map(each => each.payload)), Buffer.concat([Buffer.of(0x20), long]))
  })
})

describe('a window', () => {
  it('of the connection ends the connection if it grows by zero or overflows', async () => {
    await rejects(codes.protocol, windowFrame(0, 0))
    await rejects(codes.flowControl, windowFrame(0, windowMax))
    await rejects(codes.flowControl, windowFrame(0, windowMax - 65_535), windowFrame(0, 1))
    const caller = await Caller.greeted()
    assert.deepEqual(await caller.exchange(windowFrame(0, windowMax - 65_535), pingFrame()), [
      'ping ack pingpong',
    ])
  })

  it('of a call ends only that call if it grows by zero or overflows', async () => {
    const caller = await Caller.greeted()
    assert.deepEqual(await caller.exchange(callFrame(1), windowFrame(1, 0)), ['reset 1 1'])
    assert.deepEqual(await caller.exchange(callFrame(3), windowFrame(3, windowMax)), ['reset 3 3'])
    const max = [callFrame(5), windowFrame(5, windowMax - 65_535), pingFrame()]
    assert.deepEqual(await caller.exchange(...max), ['ping ack pingpong'])
    assert.deepEqual(await caller.exchange(windowFrame(5, 1)), ['reset 5 3'])
  })

  it('of a call ends the connection with FLOW_CONTROL_ERROR if settings make it overflow', async () => {
    await rejects(
      codes.flowControl,
      callFrame(1),
      windowFrame(1, 1),
      settingsFrame([initialWindow, windowMax]),
    )
  })

  it('of the server is enforced, and a call that exceeds it ends', async () => {
    const part = dataFrame(1, Buffer.alloc(16_384))
    const hold: CallerOptions = { onCall: ({ stream }) => stream.hold() }
    const caller = await Caller.greeted(hold)
    assert.deepEqual(await caller.exchange(callFrame(1), ...Array.from({ length: 8 }, () => part)), [
      'window 0 65536',
      'window 0 65536',
    ])
    assert.deepEqual(await caller.exchange(dataFrame(1, 'x')), ['reset 1 3'])
  })

  it('also counts padding', async () => {
    const caller = await Caller.greeted({ onCall: ({ stream }) => stream.hold() })
    const padding = frame(types.data, padded, 1, Buffer.concat([Buffer.of(255), Buffer.alloc(256, 1)]))
    await caller.send(callFrame(1), ...Array.from({ length: 510 }, () => padding))
    assert.equal(caller.served[0]!.bytes, 510)
    // The limit is 131072 bytes, and 510 frames of 257 bytes are 131070.
    assert.deepEqual(await caller.exchange(dataFrame(1, 'xx')), [])
    assert.deepEqual(await caller.exchange(dataFrame(1, 'x')), ['reset 1 3'])
  })

  /**
   * Uploads as a client that obeys flow control: it sends all it may in frames of `piece` bytes, then reads the
   * updates.
   */
  async function upload(
    caller: Caller,
    streams: readonly number[],
    each: number,
    piece: number,
  ): Promise<void> {
    const windows = new Map(streams.map(id => [id, 128 * 1024]))
    const left = new Map(streams.map(id => [id, each]))
    let window = 128 * 1024
    const payload = Buffer.alloc(piece, 5)
    await caller.send(...streams.map(id => callFrame(id)))
    for (let stalls = 0; [...left.values()].some(bytes => bytes > 0); ) {
      let sent = 0
      const frames: Buffer[] = []
      for (const id of streams) {
        for (;;) {
          const bytes = Math.min(piece, left.get(id)!, windows.get(id)!, window)
          if (bytes <= 0) break
          windows.set(id, windows.get(id)! - bytes)
          left.set(id, left.get(id)! - bytes)
          window -= bytes
          sent += bytes
          frames.push(dataFrame(id, payload.subarray(0, bytes), left.get(id) === 0 ? endStream : 0))
        }
      }
      stalls = sent === 0 ? stalls + 1 : 0
      assert.ok(stalls < 3, 'there is no window')
      for (const output of await caller.send(...frames)) {
        assert.equal(output.type, types.windowUpdate, reported(output))
        const bytes = output.payload.readUInt32BE(0)
        if (output.stream === 0) window += bytes
        else windows.set(output.stream, windows.get(output.stream)! + bytes)
        assert.ok(window <= 128 * 1024 && [...windows.values()].every(each => each <= 128 * 1024))
      }
    }
  }

  const counted = (call: Served) => {
    let bytes = 0
    call.data = chunk => {
      bytes += chunk.byteLength
    }
    return () => bytes
  }

  it('is replenished as data is read, for 50 MiB over one call', async () => {
    let bytes = () => 0
    const caller = await Caller.greeted({ onCall: call => (bytes = counted(call)) })
    const all = 50 * 1024 * 1024
    await upload(caller, [1], all, 16_384)
    assert.deepEqual([bytes(), caller.served[0]!.completed], [all, 1])
  })

  it('is replenished across many calls, including those that end or are reset', async () => {
    const caller = await Caller.greeted({
      onCall: call => {
        const bytes = counted(call)
        call.complete = () => {
          if (call.stream.id % 3 === 0) call.stream.reset(codes.cancel)
          else call.stream.respond(okBlock, true)
          assert.ok(bytes() === 70_001)
        }
      },
    })
    caller.received = (
      received => async () =>
        (await received()).filter(({ type }) => type === types.windowUpdate)
    )(caller.received.bind(caller))
    for (let id = 1; id < 1500; id += 10)
      await upload(caller, [id, id + 2, id + 4, id + 6, id + 8], 70_001, 9_999)
    assert.equal(caller.connection.openStreams, 0)
  })

  it('closes for a paused call only', async () => {
    const caller = await Caller.greeted({
      onCall: call => {
        if (call.stream.id < 7) call.stream.hold()
      },
    })
    const full = (id: number) => Array.from({ length: 8 }, () => dataFrame(id, Buffer.alloc(16_384)))
    for (const id of [1, 3, 5]) {
      const received = await caller.exchange(callFrame(id), ...full(id))
      assert.ok(
        received.every(each => each.startsWith('window 0')),
        `${received}`,
      )
    }
    // The paused calls hold three times the connection window, and this upload is fifty times that window.
    await upload(caller, [7], 6_400_000, 16_384)
    caller.served[0]!.stream.release()
    assert.deepEqual((await caller.received()).map(reported), ['window 1 131072'])
    const again = (await caller.exchange(...full(1))).filter(each => !each.startsWith('window 0'))
    assert.deepEqual(again, ['window 1 65536', 'window 1 65536'])
    assert.deepEqual(await caller.exchange(resetFrame(3)), [])
  })
})

describe('a client that does not read', () => {
  it('is not read from while its acknowledgments pile up, until it reads again', async () => {
    const caller = await Caller.greeted()
    caller.socket.isStuck = true
    const many = Buffer.concat(Array.from({ length: 1000 }, () => pingFrame()))
    for (let i = 0; i < 100; i++) {
      caller.socket.come(many)
      await turn()
    }
    // The bound is ten thousand frames plus one chunk.
    assert.ok(caller.socket.writableLength <= 11_000 * 17, `${caller.socket.writableLength}`)
    assert.ok(caller.socket.isPaused())
    let echoes = 0
    for (let i = 0; i < 20; i++) {
      caller.socket.unstick()
      echoes += (await caller.received()).length
    }
    assert.equal(echoes, 100_000)
    assert.deepEqual(await caller.exchange(pingFrame('andagain')), ['ping ack andagain'])
  })

  it('makes the server buffer no more than it reads, whatever its windows and cancellations', async () => {
    const caller = await Caller.greeted({ onCall: responding(1_000_000) }, [initialWindow, windowMax])
    await caller.send(windowFrame(0, windowMax - 65_535))
    caller.socket.isStuck = true
    for (let id = 1; id < 401; id += 2) await caller.send(callFrame(id, endStream), resetFrame(id))
    // The first response was written whole and waits for the operating system, so there was nothing left to cancel.
    assert.deepEqual(
      caller.served.map(each => each.closings.length),
      [0, ...Array(199).fill(1)],
    )
    assert.ok(caller.socket.writableLength < 1_200_000, `${caller.socket.writableLength}`)
    caller.socket.unstick()
    await caller.received()
    assert.deepEqual(caller.served[0]!.closings, [false])
  })

  it('receives everything once it reads', async () => {
    const caller = await Caller.greeted({ onCall: responding(5_000_000) }, [initialWindow, windowMax])
    await caller.send(windowFrame(0, windowMax - 65_535))
    caller.socket.isStuck = true
    await caller.send(callFrame(1, endStream), callFrame(3, endStream))
    assert.deepEqual(
      caller.served.map(each => each.closings),
      [[], []],
    )
    caller.socket.isStuck = false
    caller.socket.unstick()
    const received: string[] = []
    for (let i = 0; i < 50; i++) received.push(...(await caller.exchange()))
    for (const id of [1, 3]) assert.equal(bytesOf(received, id), 5_000_000)
    assert.deepEqual(
      caller.served.map(each => each.closings),
      [[false], [false]],
    )
  })
})

describe('canceled calls', () => {
  it('are not limited if none of their work is still running', async () => {
    const caller = await Caller.greeted()
    const ids = Array.from({ length: 5_000 }, (_, i) => 2 * i + 1)
    const rapid = ids.flatMap(id => [callFrame(id), resetFrame(id)])
    assert.deepEqual(await caller.exchange(...rapid, pingFrame()), ['ping ack pingpong'])
    assert.equal(caller.served.length, ids.length)
  })

  it('free their slots only up to a limit while their work is still running', async () => {
    let lingering = 0
    const caller = await Caller.greeted({ lingering: () => lingering })
    const rapid = [1, 3, 5, 7, 9].flatMap(id => [callFrame(id), resetFrame(id)])
    assert.deepEqual(await caller.exchange(...rapid), [])
    lingering = 7
    assert.deepEqual(await caller.exchange(callFrame(11)), ['reset 11 7'])
    lingering = 6
    assert.deepEqual(await caller.exchange(callFrame(13)), [])
  })
})

describe('settings that change', () => {
  it('a thousand times at once end the connection with ENHANCE_YOUR_CALM', async () => {
    const caller = await Caller.greeted()
    const settings = (length: number) => Array.from({ length }, () => settingsFrame())
    assert.equal((await caller.exchange(...settings(900))).length, 900)
    await ends(codes.enhanceYourCalm, caller, ...settings(900))
  })
})

describe('a draining connection', () => {
  const shutdownFrames = ['goaway 2147483647 0', 'ping farewell']
  const hasReceived = frame(types.ping, ack, 0, 'farewell')
  beforeEach(() => mock.timers.enable({ apis: ['setTimeout'] }))
  afterEach(() => mock.timers.reset())
  const lastWords = async (caller: Caller) => {
    mock.timers.tick(60)
    return (await caller.received()).map(reported)
  }

  it('serves new calls until the client knows of the shutdown, refuses the rest, and closes', async () => {
    const caller = await Caller.greeted()
    await caller.send(callFrame(1, endStream))
    caller.connection.drain()
    caller.connection.drain()
    assert.deepEqual(await caller.exchange(callFrame(3), pingFrame()), [
      ...shutdownFrames,
      'ping ack pingpong',
    ])
    // The client started this call before it learned of the shutdown, but sent it later.
    assert.deepEqual(await caller.exchange(hasReceived, callFrame(5, endStream)), [])
    assert.deepEqual(await lastWords(caller), ['goaway 5 0'])
    assert.deepEqual(await caller.exchange(callFrame(7), dataFrame(3, 'x', endStream)), ['reset 7 7'])
    responding(10)(caller.served[0]!)
    assert.deepEqual((await caller.received()).map(reported), ['headers 1', 'data 1 10', 'headers 1 end'])
    assert.ok(!caller.socket.isEnded)
    for (const call of caller.served.slice(1)) responding(10)(call)
    assert.equal((await caller.received()).length, 6)
    assert.ok(caller.socket.isEnded)
    assert.deepEqual(
      caller.served.map(each => each.closings),
      [[false], [false], [false]],
    )
  })

  it('closes after one round trip if it is idle, and after a timeout if the client does not respond', async () => {
    const [prompt, mute] = [await Caller.greeted(), await Caller.greeted()]
    for (const { connection } of [prompt, mute]) connection.drain()
    assert.deepEqual((await prompt.received()).map(reported), shutdownFrames)
    assert.ok(!prompt.socket.isEnded)
    assert.deepEqual(await prompt.exchange(hasReceived), [])
    assert.deepEqual(await lastWords(prompt), ['goaway 0 0'])
    assert.ok(prompt.socket.isEnded)
    prompt.socket.push(null)
    await turn()
    assert.deepEqual(prompt.closings, [null])
    assert.ok(!mute.socket.isEnded)
    mock.timers.tick(500)
    await mute.received()
    assert.ok(mute.socket.isEnded)
  })

  it('sends nothing after it ends, so that its earlier output arrives', async () => {
    const caller = await Caller.greeted()
    const errors: Error[] = []
    caller.socket.on('error', error => errors.push(error))
    caller.socket.isStuck = true
    caller.connection.drain()
    await caller.send(hasReceived)
    assert.deepEqual(await lastWords(caller), [])
    await caller.send(pingFrame(), callFrame(1), settingsFrame(), windowFrame(0, 5))
    for (let i = 0; i < 2; i++) caller.connection.tick()
    await turn()
    assert.deepEqual([errors, caller.socket.destroyed], [[], false])
    caller.socket.isStuck = false
    caller.socket.unstick()
    assert.deepEqual((await caller.received()).map(reported), ['goaway 0 0'])
    assert.ok(caller.socket.isEnded)
  })
})

describe('a silent connection', () => {
  it('is pinged, and closed if it does not respond', async () => {
    const caller = await Caller.greeted({ onCall: ({ stream }) => stream.hold() })
    await caller.send(callFrame(1))
    caller.connection.tick()
    assert.deepEqual((await caller.received()).map(reported), [])
    caller.connection.tick()
    assert.deepEqual((await caller.received()).map(reported), [`ping ${'\0'.repeat(8)}`])
    caller.connection.tick()
    await turn()
    assert.ok(caller.socket.destroyed)
    assert.deepEqual([caller.closings, caller.served[0]!.closings], [[null], [true]])
  })

  it('stays open while its ping may be behind unread data, unless its machine is gone', async () => {
    const caller = await Caller.greeted({ onCall: responding(50) })
    await caller.send(callFrame(1, endStream))
    for (let i = 0; i < 20; i++) caller.connection.tick(() => true)
    assert.ok(!caller.socket.destroyed)
    caller.connection.tick(() => false)
    assert.ok(caller.socket.destroyed)
  })

  it('is closed if it has read all data and then stops responding', async () => {
    const caller = await Caller.greeted({ onCall: responding(50) })
    await caller.send(callFrame(1, endStream))
    for (let i = 0; i < 2; i++) caller.connection.tick(() => true)
    const ping = (await caller.received()).find(({ type }) => type === types.ping)!
    await caller.send(frame(types.ping, ack, 0, ping.payload))
    for (let i = 0; i < 2; i++) caller.connection.tick(() => true)
    assert.ok(!caller.socket.destroyed)
    caller.connection.tick(() => true)
    assert.ok(caller.socket.destroyed)
  })

  it('stays open if it responds', async () => {
    const caller = await Caller.greeted()
    let requested = 0
    for (let i = 0; i < 20; i++) {
      caller.connection.tick()
      for (const output of await caller.received()) {
        assert.equal(output.type, types.ping)
        requested++
        await caller.send(frame(types.ping, ack, 0, output.payload))
      }
    }
    assert.equal(requested, 10)
    assert.ok(!caller.socket.destroyed)
  })
})

describe('the end of a connection', () => {
  it('closes each call once, whatever the cause', async () => {
    const endings: Record<string, (caller: Caller) => void> = {
      destroyed: caller => caller.connection.destroy(codes.cancel),
      broken: caller => caller.socket.destroy(new Error('ECONNRESET')),
      closed: caller => caller.socket.push(null),
      wrong: caller => caller.socket.come(windowFrame(0, 0)),
      'destroyed twice': caller => {
        caller.connection.destroy(codes.cancel)
        caller.connection.destroy(codes.cancel)
      },
      'wrong, then destroyed': caller => {
        caller.socket.come(windowFrame(0, 0))
        caller.connection.destroy(codes.cancel)
        caller.socket.destroy()
      },
    }
    for (const [description, end] of Object.entries(endings)) {
      const caller = await Caller.greeted({}, [initialWindow, 10])
      await caller.send(...[1, 3, 5, 7, 9].map(id => callFrame(id, id === 3 ? endStream : 0)))
      const [, responded, half, reset] = caller.served
      responding(5)(responded!)
      responding(50)(half!)
      reset!.stream.reset(codes.internal)
      await turn()
      end(caller)
      await turn()
      await turn()
      assert.equal(caller.closings.length, 1, description)
      assert.deepEqual(
        caller.served.map(each => each.closings),
        [[true], [false], [true], [true], [true]],
        description,
      )
      for (const { stream } of caller.served) {
        stream.respond(okBlock)
        stream.write(Buffer.from('x'))
        stream.finish(endBlock)
        stream.release()
        stream.reset(codes.cancel)
      }
      caller.connection.drain()
      caller.connection.tick()
      await turn()
      assert.deepEqual([caller.connection.openStreams, caller.closings.length], [0, 1], description)
      caller.socket.destroy()
    }
  })

  it('also closes a call that is just starting', async () => {
    const caller = await Caller.greeted({ onCall: ({ stream }) => stream.reset(codes.internal) })
    assert.deepEqual(await caller.exchange(callFrame(1, endStream), pingFrame()), [
      'reset 1 2',
      'ping ack pingpong',
    ])
    assert.deepEqual(caller.served[0]!.closings, [true])
    assert.equal(caller.served[0]!.completed, 0)
  })

  it('by destroy is sent with its error code', async () => {
    const caller = await Caller.greeted()
    await caller.send(callFrame(7))
    caller.connection.destroy(codes.enhanceYourCalm)
    assert.deepEqual((await caller.received()).map(reported), ['goaway 7 11'])
    assert.ok(caller.socket.destroyed)
  })
})
