/**
 * The cases of h2spec, the HTTP/2 conformance suite, as frames sent to a node's port. Each row has what a client sends,
 * the responses that RFC 9113 and RFC 7541 allow, and the h2spec numbers of its cases. Numbers without a folder are in
 * h2spec's `http2` folder.
 */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect } from 'node:net'
import { after, before, describe, it } from 'node:test'
import { grpcLimits } from '../../../../src/wire/grpc/limits.ts'
import { type HttpHarness, startHttp } from '../../../wire/http/harness.ts'
import {
  ack,
  block,
  codes,
  dataFrame,
  endHeaders,
  endStream,
  frame,
  framesOf,
  padded,
  pingFrame,
  preface,
  prioritized,
  reported,
  resetFrame,
  settingsFrame,
  types,
  uint32,
  windowFrame,
} from './caller.ts'

/** The steps are frames to send and descriptions of the frames to await in between. See `receives`. */
type Row = readonly [cases: string, description: string, ...steps: (Buffer | string)[]]

const { headers, data, priority, continuation } = types
/** Only a failing case waits this long. */
const patienceMs = 30_000
const whole = endHeaders | endStream
const windowMax = 2 ** 31 - 1
const list = (method: string, ...more: string[]) =>
  block(':method', method, ':scheme', 'http', ':path', '/kv/a', ':authority', '127.0.0.1', ...more)
/** A request without a body, with these bytes after its headers. */
const get = (id: number, more = '') =>
  frame(headers, whole, id, Buffer.concat([list('GET'), Buffer.from(more, 'hex')]))
/** The first call, with these bytes before and after its headers. */
const around = (before: string, after = '', flags = 0) =>
  frame(headers, whole | flags, 1, Buffer.from(before + list('GET').toString('hex') + after, 'hex'))
/** A request whose body is still to come. */
const put = (id: number, ...more: string[]) => frame(headers, endHeaders, id, list('PUT', ...more))
const fields = (...all: string[]) => frame(headers, whole, 1, block(...all))
/** A CONTINUATION frame with more fields. */
const more = (id: number, flags = 0) => frame(continuation, flags, id, block('x', 'y'))
const started = frame(headers, endStream, 1, list('GET'))
/** `on` is the stream that this one depends on. */
const priorityOf = (id: number, on = 0, weight = 255) =>
  frame(priority, 0, id, Buffer.concat([uint32(on), Buffer.of(weight)]))
const someData = dataFrame(1, 'test')
const lastData = dataFrame(1, 'test', endStream)
/** Sets the client's window for each response. */
const windows = (bytes: number) => settingsFrame([4, bytes])
/** Blocks responses, so that their calls stay open. */
const shut = windows(0)
const goAway = (code: number) => frame(types.goAway, 0, 0, Buffer.concat([uint32(0), uint32(code)]))
const unknown = frame(22, 0, 0, 'whatever')
const pong = 'ping ack pingpong'
/** A graceful shutdown: the server announces it and names the last call one round trip later. */
const shutdownFrames = ['ping farewell', frame(types.ping, ack, 0, 'farewell'), 'goaway 0', 'closed'] as const

const accepted: readonly Row[] = [
  ['generic/1/1 3.5/1', 'a preface'],
  ['generic/2/1', 'a priority of a call to come', priorityOf(1), pingFrame(), pong],
  ['generic/2/2', 'a window after a request', shut, get(1), windowFrame(1, 1), 'data 1 1'],
  ['generic/2/3', 'a priority after a request', shut, get(1), priorityOf(1), windowFrame(1, 1), 'data 1 1'],
  ['generic/2/4', 'a reset after a request', get(1), resetFrame(1), pingFrame(), pong],
  ['generic/2/5', 'a priority of a call that is over', get(1), '1 end', priorityOf(1), pingFrame(), pong],
  ['generic/3.1/1 generic/4/3', 'a body', put(1), lastData, 'headers 1'],
  [
    'generic/3.1/2 4.2/1',
    'a body in parts, one as large as a frame may be',
    put(1),
    dataFrame(1, Buffer.alloc(16_384)),
    lastData,
    'headers 1',
  ],
  ['generic/3.1/3', 'a padded body', put(1), dataFrame(1, '\x02test\0\0', padded | endStream), 'headers 1'],
  ['generic/3.2/1 generic/4/1', 'a request', get(1), 'headers 1'],
  ['generic/3.2/2', 'padded headers', around('02', '0000', padded), 'headers 1'],
  ['generic/3.2/3', 'headers with a priority', around('00000000ff', '', prioritized), 'headers 1'],
  ['generic/3.3/1', 'the least priority', priorityOf(1, 0, 0), get(1), 'headers 1'],
  ['generic/3.3/2', 'the highest priority', priorityOf(1), get(1), 'headers 1'],
  ['generic/3.3/3 6.3/3', 'a priority of a later call', priorityOf(3, 1), get(1), 'headers 1'],
  ['generic/3.3/4', 'an exclusive priority', priorityOf(1, 2 ** 31), get(1), 'headers 1'],
  ['generic/3.4/1', 'a reset', put(1), resetFrame(1), pingFrame(), pong],
  [
    'generic/3.5/1 6.5.3/2',
    'all settings',
    settingsFrame([1, 4096], [2, 1], [3, 100], [4, 65_535], [5, 16_384], [6, 100]),
    'settings ack',
  ],
  ['generic/3.7/1 6.7/1', 'a ping', pingFrame(), pong],
  ['generic/3.8/1', 'a farewell', goAway(codes.none), ...shutdownFrames],
  ['7/1', 'a farewell with an unknown code', goAway(255), ...shutdownFrames],
  ['generic/3.9/1', 'a window of the connection', windowFrame(0, 1), pingFrame(), pong],
  ['generic/3.9/2', 'a window of a call', get(1), windowFrame(1, 1), 'headers 1'],
  ['generic/3.10/1', 'headers in two frames', started, more(1, endHeaders), 'headers 1'],
  ['generic/3.10/2 6.10/1', 'headers in three', started, more(1), more(1, endHeaders), 'headers 1'],
  ['generic/4/2', 'HEAD', frame(headers, whole, 1, list('HEAD')), 'headers 1 end'],
  ['generic/4/4', 'trailers', put(1, 'trailer', 'x'), someData, fields('x', 'y'), 'headers 1'],
  ['generic/5/1', 'a field of the static table', get(1, 'ba'), 'headers 1'],
  ['generic/5/2', 'a field to remember, its name from the table', get(1, '7a0161'), 'headers 1'],
  ['generic/5/3', 'the same in Huffman’s code', get(1, '7a811f'), 'headers 1'],
  ['generic/5/4', 'a field to remember', get(1, '4001610161'), 'headers 1'],
  ['generic/5/5', 'the same in Huffman’s code', get(1, '40811f811f'), 'headers 1'],
  ['generic/5/6', 'a field to forget, its name from the table', get(1, '0f2b0161'), 'headers 1'],
  ['generic/5/7', 'the same in Huffman’s code', get(1, '0f2b811f'), 'headers 1'],
  ['generic/5/8', 'a field to forget', get(1, '0001610161'), 'headers 1'],
  ['generic/5/9', 'the same in Huffman’s code', get(1, '00811f811f'), 'headers 1'],
  ['generic/5/10', 'a field never to remember, its name from the table', get(1, '1f2b0161'), 'headers 1'],
  ['generic/5/11', 'the same in Huffman’s code', get(1, '1f2b811f'), 'headers 1'],
  ['generic/5/12', 'a field never to remember', get(1, '1001610161'), 'headers 1'],
  ['generic/5/13', 'the same in Huffman’s code', get(1, '10811f811f'), 'headers 1'],
  ['generic/5/14', 'a new size of the table', around('20'), 'headers 1'],
  ['generic/5/15', 'two new sizes', around('203fe11f'), 'headers 1'],
  ['4.1/1 5.5/1', 'an unknown frame', unknown, pingFrame(), pong],
  ['4.1/2', 'unknown flags', frame(types.ping, 0x16, 0, 'pingpong'), pong],
  ['4.1/3', 'the reserved bit', frame(types.ping, 0, 2 ** 31, 'pingpong'), pong],
  ['6.5.2/5', 'an unknown setting', settingsFrame([255, 1]), pingFrame(), pong],
  [
    '6.5.3/1',
    'a setting twice: the last one counts',
    settingsFrame([4, 100], [4, 1]),
    'settings ack',
    get(1),
    'data 1 1',
  ],
  ['6.7/2', 'the answer to a ping', frame(types.ping, ack, 0, 'whatever'), pingFrame(), pong],
  ['6.9.1/1', 'a window of one byte', windows(1), get(1), 'data 1 1'],
  ['6.9.2/1', 'a window that settings open', shut, get(1), 'headers 1', windows(1), 'data 1 1'],
  [
    '6.9.2/2',
    'a window that settings make negative',
    windows(3),
    get(1),
    'data 1 3',
    windows(2),
    windowFrame(1, 2),
    'data 1 1',
  ],
  ['7/2', 'a reset with an unknown code', put(1), resetFrame(1, 255), pingFrame(), pong],
]

/** Cases in which the call ends and the connection continues. */
const endCall: readonly Row[] = [
  ['5.1/5 6.1/2', 'data after the end of a request', shut, get(1), lastData, 'reset 1 5'],
  ['5.1/6 5.1.1/3', 'headers after the end of a request', shut, get(1), get(1), 'reset 1 5'],
  ['5.1/8', 'data after a reset', put(1), resetFrame(1), lastData, 'reset 1 5'],
  ['6.9/2', 'a window that grows by nothing', put(1), windowFrame(1, 0), 'reset 1 1'],
  ['6.9.1/3', 'a window that is too large', put(1), windowFrame(1, windowMax), 'reset 1 3'],
  [
    '8.1/1',
    'headers between data',
    put(1),
    someData,
    frame(headers, endHeaders, 1, block('x', 'y')),
    'reset 1 1',
  ],
  ['8.1.2/1', 'a name with capitals', put(1, 'X-Name', 'v'), 'reset 1 1'],
  ['8.1.2.1/1', 'an unknown pseudo-header', put(1, ':test', 'v'), 'reset 1 1'],
  ['8.1.2.1/2', 'a pseudo-header of answers', put(1, ':status', '200'), 'reset 1 1'],
  ['8.1.2.1/3', 'a pseudo-header as a trailer', put(1), someData, fields(':method', 'PUT'), 'reset 1 1'],
  [
    '8.1.2.1/4',
    'a pseudo-header after a field',
    fields('x', 'y', ':method', 'GET', ':scheme', 'http', ':path', '/'),
    'reset 1 1',
  ],
  ['8.1.2.2/1', 'a field of the connection', put(1, 'connection', 'keep-alive'), 'reset 1 1'],
  ['8.1.2.2/2', 'a wrong te', put(1, 'te', 'trailers, deflate'), 'reset 1 1'],
  ['8.1.2.3/1', 'an empty path', fields(':method', 'GET', ':scheme', 'http', ':path', ''), 'reset 1 1'],
  ['8.1.2.3/2', 'no method', fields(':scheme', 'http', ':path', '/'), 'reset 1 1'],
  ['8.1.2.3/3', 'no scheme', fields(':method', 'GET', ':path', '/'), 'reset 1 1'],
  ['8.1.2.3/4', 'no path', fields(':method', 'GET', ':scheme', 'http'), 'reset 1 1'],
  ['8.1.2.3/5 8.1.2.3/7', 'two methods', put(1, ':method', 'PUT'), 'reset 1 1'],
  ['8.1.2.3/6', 'two schemes', put(1, ':scheme', 'http'), 'reset 1 1'],
  ['8.1.2.6/1', 'a wrong length', put(1, 'content-length', '1'), lastData, 'reset 1 1'],
  [
    '8.1.2.6/2',
    'a wrong length of several parts',
    put(1, 'content-length', '1'),
    someData,
    lastData,
    'reset 1 1',
  ],
]

const endConnection: readonly Row[] = [
  ['4.2/2', 'data of 16,385 bytes', put(1), dataFrame(1, Buffer.alloc(16_385)), 'goaway 6'],
  ['4.2/3', 'headers of 16,385 bytes', frame(headers, whole, 1, Buffer.alloc(16_385)), 'goaway 6'],
  ['4.3/1', 'headers that break off', frame(headers, whole, 1, [0x40]), 'goaway 9'],
  ['4.3/2 6.2/1', 'a priority amid headers', started, priorityOf(1), 'goaway 1'],
  ['4.3/3 6.2/2', 'another call amid headers', started, get(3), 'goaway 1'],
  ['5.1/1', 'data of a call to come', lastData, 'goaway 1'],
  ['5.1/2 6.4/2', 'a reset of a call to come', resetFrame(1), 'goaway 1'],
  ['5.1/3', 'a window of a call to come', windowFrame(1, 100), 'goaway 1'],
  ['5.1/4', 'the rest of headers that were not begun', more(1, endHeaders), 'goaway 1'],
  ['5.1/7 6.10/4', 'more headers after their end', get(1), more(1, endHeaders), 'goaway 1'],
  ['5.1/9', 'headers after a reset', put(1), resetFrame(1), get(1), 'goaway 5'],
  ['5.1/10', 'more headers after a reset', put(1), resetFrame(1), more(1, endHeaders), 'goaway 1'],
  ['5.1/12', 'headers of a call that is over', get(1), '1 end', get(1), 'goaway 5'],
  ['5.1/13', 'more headers of a call that is over', get(1), '1 end', more(1, endHeaders), 'goaway 1'],
  ['5.1.1/1', 'a call with an even number', get(2), 'goaway 1'],
  ['5.1.1/2', 'a call with a lower number', get(5), get(3), 'goaway 1'],
  ['5.4.1/1 5.4.1/2 6.7/3', 'a ping of a call', frame(types.ping, 0, 3, 'pingpong'), 'goaway 1'],
  ['5.5/2', 'an unknown frame amid headers', started, unknown, 'goaway 1'],
  ['6.1/1', 'data of no call', dataFrame(0, 'test', endStream), 'goaway 1'],
  ['6.1/3', 'more padding than data', put(1), dataFrame(1, '\x06test', padded), 'goaway 1'],
  ['6.2/3', 'headers of no call', get(0), 'goaway 1'],
  ['6.2/4', 'more padding than headers', frame(headers, whole | padded, 1, '\x06test'), 'goaway 1'],
  ['6.3/1', 'a priority of no call', priorityOf(0), 'goaway 1'],
  ['6.3/2', 'a priority of 4 bytes', get(1), frame(priority, 0, 1, uint32(0)), 'goaway 6'],
  ['6.4/1', 'a reset of no call', resetFrame(0), 'goaway 1'],
  ['6.4/3', 'a reset of 3 bytes', get(1), frame(types.reset, 0, 1, 'abc'), 'goaway 6'],
  ['6.5/1', 'an acknowledgement with settings', frame(types.settings, ack, 0, 'a'), 'goaway 6'],
  ['6.5/2', 'settings of a call', frame(types.settings, 0, 1, [0, 3, 0, 0, 0, 100]), 'goaway 1'],
  ['6.5/3', 'half a setting', frame(types.settings, 0, 0, [0, 3, 0]), 'goaway 6'],
  ['6.5.2/1', 'pushes that are neither on nor off', settingsFrame([2, 2]), 'goaway 1'],
  ['6.5.2/2 6.9.2/3', 'a setting for too large windows', settingsFrame([4, 2 ** 31]), 'goaway 3'],
  ['6.5.2/3', 'a setting for too small frames', settingsFrame([5, 16_383]), 'goaway 1'],
  ['6.5.2/4', 'a setting for too large frames', settingsFrame([5, 2 ** 24]), 'goaway 1'],
  ['6.7/4', 'a ping of 6 bytes', frame(types.ping, 0, 0, 'pingpo'), 'goaway 6'],
  ['6.8/1', 'a farewell of a call', frame(types.goAway, 0, 1, Buffer.alloc(8)), 'goaway 1'],
  ['6.9/1', 'a window that grows by nothing', windowFrame(0, 0), 'goaway 1'],
  ['6.9/3', 'a window of 3 bytes', frame(types.windowUpdate, 0, 0, [0, 0, 1]), 'goaway 6'],
  ['6.9.1/2', 'a window that is too large', windowFrame(0, windowMax), 'goaway 3'],
  ['6.10/2', 'data amid headers', started, more(1), lastData, 'goaway 1'],
  ['6.10/3', 'more headers of no call', started, more(0, endHeaders), 'goaway 1'],
  [
    '6.10/5',
    'more headers after their last part',
    started,
    more(1, endHeaders),
    more(1, endHeaders),
    'goaway 1',
  ],
  ['6.10/6', 'data before the rest of headers', started, frame(data, endStream, 1), more(1), 'goaway 1'],
  ['8.2/1', 'a promise', frame(types.pushPromise, endHeaders, 1, [0, 0, 0, 3]), 'goaway 1'],
  ['hpack/2.3.3/1', 'an index beyond the tables', get(1, 'c6'), 'goaway 9'],
  ['hpack/4.2/1', 'a new size of the table after fields', get(1, '21'), 'goaway 9'],
  ['hpack/5.2/1', 'Huffman’s code with a byte too many', get(1, '00811f821fff'), 'goaway 9'],
  ['hpack/5.2/2', 'Huffman’s code filled up with zeros', get(1, '00811f8118'), 'goaway 9'],
  ['hpack/5.2/3', 'Huffman’s code with its end inside', get(1, '00811f84ffffffff'), 'goaway 9'],
  ['hpack/6.1/1', 'the index 0', get(1, '80'), 'goaway 9'],
  ['hpack/6.3/1', 'a table larger than we allow', frame(headers, whole, 1, [0x3f, 0xe2, 0x1f]), 'goaway 9'],
]

/** Cases in which h2spec expects the different response of RFC 7540. docs/reference/protocols.md has the reasons. */
const respondedOtherwise: readonly Row[] = [
  ['5.1/11', 'data of a call that is over ends no connection', get(1), '1 end', someData, 'reset 1 5'],
  [
    '5.3.1/1',
    'headers that depend on themselves are served',
    around('00000001ff', '', prioritized),
    'headers 1',
  ],
  ['5.3.1/2', 'a priority that depends on itself is ignored', priorityOf(1, 1), pingFrame(), pong],
]

describe('a node’s port with an HTTP/2 client', () => {
  let h: HttpHarness
  before(async () => {
    h = await startHttp()
  })
  after(() => h.close())

  /** Sends and awaits frames in turn. An unexpected RST_STREAM, GOAWAY or PING fails the test. */
  async function receives(
    steps: readonly (Buffer | string)[],
    handshake = [preface, settingsFrame()],
  ): Promise<void> {
    const socket = connect(h.port, '127.0.0.1')
    const received: string[] = []
    let [rest, seen]: [Buffer, number] = [Buffer.alloc(0), 0]
    let changed = () => {}
    const note = (...more: string[]) => {
      received.push(...more)
      changed()
    }
    socket.on('error', () => {})
    socket.on('close', () => note('closed'))
    socket.on('data', bytes => {
      const { frames, rest: left } = framesOf(Buffer.concat([rest, bytes]))
      rest = left
      // Only the error code of a GOAWAY is compared.
      note(...frames.map(each => reported(each).replace(/^goaway \d+/, 'goaway')))
    })
    const timer = setTimeout(() => note('nothing more in time'), patienceMs)
    try {
      for (const step of [...handshake, ...steps])
        if (typeof step !== 'string') {
          // Consecutive frames arrive together, so a response cannot end its stream between them.
          socket.cork()
          socket.write(step)
          process.nextTick(() => socket.uncork())
        } else
          for (const words = new RegExp(`\\b${step.replaceAll(' ', '\\b.*\\b')}\\b`); ; ) {
            while (seen === received.length)
              await new Promise<void>(resolve => {
                changed = resolve
              })
            const next = received[seen++]!
            if (words.test(next)) break
            assert.doesNotMatch(next, /^(reset|goaway [^0]|ping|closed|nothing)/, `${step}: ${received}`)
          }
    } finally {
      clearTimeout(timer)
      socket.destroy()
    }
  }
  const greeted = ['settings', 'settings ack']
  const all = (rows: readonly Row[], ...then: (Buffer | string)[]) => {
    for (const [cases, description, ...steps] of rows)
      it(`${description} (${cases})`, () => receives([...greeted, ...steps, ...then]))
  }

  describe('accepts', () => all(accepted))
  describe('ends only the call after', () => all(endCall, pingFrame(), pong))
  describe('closes the connection after', () => all(endConnection, 'closed'))
  describe('differs from h2spec:', () => all(respondedOtherwise))

  it('treats a line of text as a Redis command, since the port also serves Redis (3.5/2)', async () => {
    const socket = connect(h.port, '127.0.0.1').on('error', () => {})
    socket.write('NO PREFACE\r\n\r\n')
    const [response] = await once(socket, 'data', { signal: AbortSignal.timeout(patienceMs) })
    socket.destroy()
    assert.match(String(response), /^-ERR unknown command/)
  })

  it('closes a connection whose preface continues incorrectly', () =>
    receives(['settings', 'goaway 1', 'closed'], [Buffer.from('PRI * HTTP/2.0\r\n\r\nNO\r\n\r\n')]))

  it('refuses a call beyond its stream limit (5.1.2/1)', () => {
    const calls = Array.from({ length: grpcLimits.concurrentStreamsMax + 1 }, (_, i) => get(2 * i + 1))
    const last = 2 * grpcLimits.concurrentStreamsMax + 1
    return receives([...greeted, shut, Buffer.concat(calls), `reset ${last} 7`])
  })

  it('is tested with all 147 cases', () => {
    const rows = [...accepted, ...endCall, ...endConnection, ...respondedOtherwise]
    const cases = ['3.5/2', '5.1.2/1', ...rows.flatMap(([names]) => names.split(' '))]
    assert.deepEqual([cases.length, new Set(cases).size], [147, 147])
  })
})
