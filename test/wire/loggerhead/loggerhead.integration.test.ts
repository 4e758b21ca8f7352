import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { connect, type Socket } from 'node:net'
import { after, before, describe, it } from 'node:test'
import { connect as connectTls } from 'node:tls'
import { oneShard } from '../../../src/base/api/slot.ts'
import { RoundhouseError } from '../../../src/base/errors.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import type { Plan, Reply } from '../../../src/core/commands/command.ts'
import { commands } from '../../../src/core/commands/table.ts'
import type { Change } from '../../../src/core/keyspace/watch/changes.ts'
import { LineSplitter, lineBytesMax } from '../../../src/wire/loggerhead/lines.ts'
import { formatFloat, parseFloat64 } from '../../../src/wire/loggerhead/numbers.ts'
import { CertificateDirectory } from '../../base/net/tls/certificates.ts'
import { startTlsServer } from '../../base/net/tls/tls-server.ts'
import { until } from '../grpc/harness.ts'
import { type HttpHarness, runOn, startHttp } from '../http/harness.ts'

describe('Loggerhead’s numbers', () => {
  it('are formatted like %f', () => {
    const written = [0.0078125, 0.0234375, -0, -1e-9, 1 / 3, 180, 0.5, 33.5, -112.2, 0.9999999, 179.9921875]
    assert.deepEqual(written.map(formatFloat), [
      ...['0.007812', '0.023438', '-0.000000', '-0.000000', '0.333333', '180.000000', '0.500000'],
      ...['33.500000', '-112.200000', '1.000000', '179.992188'],
    ])
  })

  it('are parsed as Go parses them, except for values that are not coordinates', () => {
    assert.deepEqual(['+5', '.5', '5.', '1E1', '-0', '1e-400'].map(parseFloat64), [5, 0.5, 5, 10, -0, 0])
    for (const text of ['', ' 1', 'NaN', 'Inf', '-inf', '0x10', '0x1p3', '1e999', '1_0', '1,5', '.', '1e'])
      assert.equal(parseFloat64(text), undefined, text)
  })
})

describe('lines', () => {
  it('are the same however the input is split, and null if they are too long', () => {
    const text = Buffer.from(
      `a b\r\n\n${'x'.repeat(lineBytesMax)}\n${'y'.repeat(lineBytesMax + 1)}\nlast\nhalf`,
    )
    for (const size of [1, 7, 1000, 70_000, text.length]) {
      const splitter = new LineSplitter()
      const lines: (number | null)[] = []
      for (let at = 0; at < text.length; at += size)
        for (const line of splitter.push(text.subarray(at, at + size))) lines.push(line?.length ?? null)
      assert.deepEqual([lines, splitter.pendingBytes], [[3, 0, lineBytesMax, null, 4], 4])
    }
  })
})

describe('Loggerhead’s ports', () => {
  let h: HttpHarness
  let hold: Error | null = null
  const ports = { read: 0, write: 0 }
  before(async () => {
    h = await startHttp({ loggerhead: { connectionsMax: 8, eofWaitMs: 300 }, restoreHold: () => hold })
    h.service.onExecute = async call => {
      const { plan } = commands.get(call.command)!
      if (plan === undefined) return runOn(h.shard, call)
      let step: Plan | Reply = plan(call.args, oneShard, new Prng(1))
      while ('request' in step)
        step = step.next(step.request.map(({ args }) => runOn(h.shard, { ...call, args }).reply))
      return { reply: step, revision: 0, lagMs: 0 }
    }
    ports.read = await h.server.listen('127.0.0.1', 0, 'loggerhead-read')
    ports.write = await h.server.listen('127.0.0.1', 0, 'loggerhead-write')
  })
  after(() => h.close())

  const open = (port: keyof typeof ports): Socket =>
    connect({ port: ports[port], host: '127.0.0.1', allowHalfOpen: true })
  /** Like `printf … | nc`: sends everything, half-closes, and reads until the server closes. */
  const call = (port: keyof typeof ports, text: string | Buffer): Promise<string> =>
    new Promise((resolve, reject) => {
      let received = ''
      const socket = open(port).setEncoding('latin1')
      socket.on('data', data => (received += data))
      socket.on('end', () => resolve(received))
      socket.on('error', reject)
      socket.end(text)
    })

  it('save nothing while a restore holds off clients', async () => {
    hold = new RoundhouseError('RESTORING', { isAwaited: true })
    const response = await call('write', 'SAVE held a 1 2\n').finally(() => (hold = null))
    assert.match(response, /^1\.0,".*waiting for a backup/)
    assert.equal(await call('read', 'GET held a\n'), '1.0,done\n')
  })

  it('respond to each line in order after the client has ended its input', async () => {
    assert.equal(
      await call(
        'write',
        'SAVE fleet truck7 33.5 -112.2\nSAVE fleet truck7 33.25 -112.2\r\nDELETE fleet none\nGET fleet truck7\n',
      ),
      '1.0,saved\n1.0,saved\n1.0,deleted\n1.0,"invalid query"\n',
    )
    assert.equal(
      await call(
        'read',
        'GET fleet truck7\nGET fleet none\nPOLY fleet 34 -112 33 -113\nPOLY fleet 0 0 1 1\n',
      ),
      [
        ...['1.0,fleet,truck7,33.250000,-112.200000', '1.0,done', '1.0,done'],
        ...['1.0,fleet,truck7,33.250000,-112.200000', '1.0,done', '1.0,done', ''],
      ].join('\n'),
    )
  })

  it('give the writes of a connection one order, and let them overlap', async () => {
    const run = h.service.onExecute
    const running = new Set<{ readonly id: string; readonly order: unknown }>()
    const overlaps = new Set<string>()
    h.service.onExecute = async call => {
      const own = { id: String(call.args[1]), order: call.order }
      for (const { id, order } of running)
        overlaps.add(
          `${id === own.id ? 'one object' : 'two objects'}, ${order === own.order ? 'one order' : 'two orders'}`,
        )
      running.add(own)
      const result = await run(call)
      await new Promise(setImmediate)
      running.delete(own)
      return result
    }
    const moves = Array.from({ length: 20 }, (_, i) => `SAVE o x ${i} ${i}\nSAVE o y${i} 0 0\n`)
    assert.equal(await call('write', moves.join('')), '1.0,saved\n'.repeat(40))
    h.service.onExecute = run
    assert.equal(await call('read', 'GET o x\n'), '1.0,o,x,19.000000,19.000000\n1.0,done\n')
    assert.deepEqual(overlaps, new Set(['one object, one order', 'two objects, one order']))
  })

  it('reject bad requests with Loggerhead’s error texts', async () => {
    const lines = {
      'SAVE n i x 0': 'Invalid float64 value for latitude',
      'SAVE n i 0 NaN': 'Invalid float64 value for longitude',
      'SAVE n i 90.1 0': 'invalid latitude',
      'SAVE n i 0 -181': 'invalid longitude',
      'SAVE n  0 0': 'location id is required',
      'SAVE  i 0 0': 'namespace is required',
      'SAVE n i  0 0': 'invalid query',
      'save n i 0 0': 'invalid query',
      'SAVE n i 0 0 ': 'invalid query',
      'SAVE n i 0': 'invalid query',
      ' ': 'invalid query',
    }
    const rejections = Object.values(lines).map(words => `1.0,"${words}"\n`)
    assert.equal(await call('write', `${Object.keys(lines).join('\n')}\n`), rejections.join(''))
    assert.equal(await call('read', 'POLY n 0 0 0 Inf\n'), '1.0,"Invalid float64 value for longitude2"\n')
  })

  it('accept binary IDs, continue after an oversized line, and never run a partial line', async () => {
    const id = Buffer.from([0xff, 0x2c, 0x22, 0x01, 0x0d, 0x78])
    const line = Buffer.concat([Buffer.from('SAVE b '), id, Buffer.from(' 1 2\n')])
    const long = Buffer.from(`SAVE b ${'x'.repeat(70_000)} 1 2\n`)
    assert.equal(
      await call('write', Buffer.concat([long, line, Buffer.from('SAVE b half 1 2')])),
      '1.0,"invalid query"\n1.0,saved\n1.0,"invalid query"\n',
    )
    assert.equal(
      await call('read', 'POLY b 0 0 9 9\n'),
      `1.0,b,${id.toString('latin1')},1.000000,2.000000\n1.0,done\n`,
    )
  })

  it('find the points on edges, corners, poles and the antimeridian', async () => {
    const points = { a: '0 0', b: '0 11.25', c: '90 180', d: '-90 -180', e: '5 180', f: '5 -180' }
    await call(
      'write',
      Object.entries(points)
        .map(([id, at]) => `SAVE g ${id} ${at}\n`)
        .join(''),
    )
    const boxes = {
      '0 0 0 0': 'a',
      '0 11.25 0 0': 'ab',
      '-90 -180 90 180': 'abcdef',
      '90 3 90 4': 'c',
      '-91 3 -90 4': 'd',
      '95 3 99 4': '',
      '0 170 10 190': 'ef',
      '10 180 0 180': 'ef',
    }
    for (const [box, ids] of Object.entries(boxes)) {
      const found = [...(await call('read', `POLY g ${box}\n`)).matchAll(/^1\.0,g,(.)/gm)].map(([, id]) => id)
      assert.equal(found.sort().join(''), ids, box)
    }
  })

  it('close the connection at an empty line, and keep an idle one', async () => {
    const silent = open('read')
    let received = ''
    silent.setEncoding('latin1').on('data', data => (received += data))
    assert.equal(await call('read', 'GET n x\n\nGET n x\n'), '1.0,done\n')
    silent.write('GET n ')
    silent.write('x\n')
    await until('an answer', () => received === '1.0,done\n')
    silent.destroy()
  })

  it('send a subscriber the existing points and then new saves, never inside another response', async () => {
    const update: Change[] = []
    const wakers = new Set<() => void>()
    const save = (key: string, more: Partial<Change> = {}) => {
      const value = Buffer.from('1.5 2')
      update.push({ index: 1, number: 0, key, kind: 'set', type: 'enter', timeMs: 0, value, ...more })
      for (const wake of wakers) wake()
    }
    const requested: string[] = []
    let watches = 0
    let failure: Error | null = null
    h.service.geoWatches = {
      async open({ namespace, area, onObjects }) {
        requested.push([namespace, ...area].map(String).join(' '))
        await onObjects?.([{ key: Buffer.from('there'), value: Buffer.from('1 2') }])
        watches++
        let at = update.length
        return {
          cursor: new Map(),
          close: () => void watches--,
          async next() {
            while (at === update.length && failure === null)
              await new Promise<void>(resolve => wakers.add(resolve))
            if (failure !== null) throw failure
            return { kind: 'changes', shard: 0, changes: [update[at++]!], position: 1 }
          },
        }
      },
    }
    const socket = open('read')
    let received = ''
    socket.setEncoding('latin1').on('data', data => (received += data))
    const receives = (text: string) => until(`${text} after ${received}`, () => received === text)
    socket.write('SUBPOLY n s1 true 0 0 3 3\nSUBPOLY n s2 false 0 0 3 3\nGET n none\n')
    let text = '1.0,s1,n,there,1.000000,2.000000\n1.0,subscribed\n1.0,subscribed\n1.0,done\n'
    await receives(text)
    // A subscription with the same ID replaces the first.
    socket.write('SUBPOLY n s2 false 3 3 0 0\n')
    text += '1.0,subscribed\n'
    await receives(text)
    assert.deepEqual([watches, requested], [2, Array(3).fill('n BOX 0 0 3 3')])
    save('left', { type: 'exit' })
    save('gone', { kind: 'delete', type: 'exit' })
    save('truck', { type: 'inside' })
    await until(
      'both',
      () => received.length === text.length + 2 * '1.0,s1,n,truck,1.500000,2.000000\n'.length,
    )
    assert.deepEqual(received.slice(text.length).split('\n').sort(), [
      ...['', '1.0,s1,n,truck,1.500000,2.000000', '1.0,s2,n,truck,1.500000,2.000000'],
    ])
    text = received
    // A client that has half-closed still receives updates.
    socket.end()
    save('late')
    await until('the late one', () => received.length > text.length + 40)
    failure = new RoundhouseError('COMPACTED', { shard: 0, after: 1, start: 2, cursor: '' })
    for (const wake of wakers) wake()
    await new Promise(resolve => socket.once('end', resolve))
    assert.match(received, /1\.0,"subscription s[12] fell behind"\n$/)
    assert.equal(watches, 0)
    for (const line of ['SUBPOLY n s yes 0 0 1 1', 'SUBPOLY n  true 0 0 1 1', 'SUBPOLY n s true 0 0 1'])
      assert.equal(await call('read', `${line}\n`), '1.0,"invalid query"\n', line)
    assert.equal(
      await call('read', 'SUBPOLY n s true 0 x 1 1\n'),
      '1.0,"Invalid float64 value for longitude1"\n',
    )
  })

  it('limit connections and reuse freed capacity at once', async () => {
    const held = Array.from({ length: 8 }, () => open('read'))
    for (const each of held) each.write('GET n x\n')
    await Promise.all(held.map(each => new Promise(resolve => each.once('data', resolve))))
    assert.equal(await call('read', ''), '1.0,"too many connections"\n')
    for (const each of held) each.destroy()
    await until('a free place', async () => (await call('read', 'GET n x\n')) === '1.0,done\n')
    for (let i = 0; i < 50; i++) assert.equal(await call('read', 'GET n x\n'), '1.0,done\n')
  })
})

describe('Loggerhead’s ports with TLS', () => {
  it('serve only clients with a certificate of the cluster', async () => {
    const certificates = new CertificateDirectory()
    const server = await startTlsServer('node1', certificates.of('node1'))
    try {
      server.service.onExecute = async () => ({ reply: { kind: 'nil' }, revision: 0, lagMs: 0 })
      const port = await server.listen('loggerhead-read')
      const { cert, key, ca } = certificates.of('admin')
      const call = (own: { cert?: Buffer; key?: Buffer }) =>
        new Promise<string>(resolve => {
          let received = ''
          const socket = connectTls({ host: '127.0.0.1', port, ca: readFileSync(ca), servername: '', ...own })
          socket.on('data', data => (received += data))
          socket.on('error', () => resolve('refused'))
          socket.on('close', () => resolve(received))
          socket.end('GET n x\n')
        })
      assert.equal(await call({ cert: readFileSync(cert), key: readFileSync(key) }), '1.0,done\n')
      assert.doesNotMatch(await call({}), /done/)
    } finally {
      await server.close()
    }
  })
})
