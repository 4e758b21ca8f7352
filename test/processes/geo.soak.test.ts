/** Tests geo objects on three real nodes through Loggerhead clients and other protocols, including under faults. */
import assert from 'node:assert/strict'
import { readdirSync } from 'node:fs'
import { connect as connectSocket } from 'node:net'
import { after, before, describe, it } from 'node:test'
import { setTimeout as pause } from 'node:timers/promises'
import { Prng } from '../../src/base/lib/prng.ts'
import { type Client, connect } from '../../src/client/entry.ts'
import { type Member, Members } from '../chaos/members.ts'
import { eventually, fastFlags } from '../support/cluster-harness.ts'
import { LoggerheadClient } from '../support/loggerhead-client.ts'
import { isFull, scale } from '../support/scale.ts'

const portFlags = { read: '--loggerhead-read-port', write: '--loggerhead-write-port' } as const
const many = 1_000
const readers = 8
const connections = 1_000
const settledMsMax = 40_000

const objects = 8
/** The pause between two calls of a client that runs beside a fault. Without it, the calls take all idle CPU time. */
const thinkMs = scale(15, 0)
const box = { south: -1, north: 1, west: 0, east: 1 }
/** Points on a line through the box, whose edges count as inside. */
const longitudes = [-1, 0, 0.5, 1, 2]

const portOf = ({ process: { flags } }: Member, port: keyof typeof portFlags) =>
  Number(flags[flags.indexOf(portFlags[port]) + 1])

const numbered = (count: number, text: (i: number) => string) =>
  Array.from({ length: count }, (_, i) => text(i))

describe('geo objects on three nodes', () => {
  let members: Members
  before(async () => {
    members = new Members({
      nodes: 3,
      shardCount: 8,
      flags: [...fastFlags, '--message-timeout', '30s'],
      portFlags: Object.values(portFlags),
      random: new Prng(1),
      report: () => {},
    })
    await members.start()
  })
  after(() => members.close())

  const opened: LoggerheadClient[] = []
  const open = (member: Member, port: keyof typeof portFlags) => {
    const client = new LoggerheadClient(portOf(member, port))
    opened.push(client)
    return client
  }
  const closeAll = () => {
    for (const each of opened.splice(0)) each.close()
  }

  /** The current longitude of the objects that `saveAll` wrote. */
  let longitude = 0
  const saveAll = async () => {
    longitude++
    const responses = await open(members.all[0]!, 'write').callAll(
      numbered(many, i => `SAVE n t${i} ${i / 100} ${longitude}`),
    )
    assert.deepEqual([...new Set(responses)], ['1.0,saved'])
  }

  /** Asserts that every node returns all objects. */
  const assertAllPresent = async () => {
    const wanted = numbered(many, i => `1.0,n,t${i},${(i / 100).toFixed(6)},${longitude}.000000`).flatMap(
      line => [line, '1.0,done'],
    )
    const gets = numbered(many, i => `GET n t${i}`)
    for (const each of members.all) assert.deepEqual(await open(each, 'read').callAll(gets), wanted, each.id)
  }

  /** `npm run test:full` repeats these checks after every node was killed and the cluster has five nodes. */
  const facts: (() => Promise<void>)[] = []
  const fact = (name: string, check: () => Promise<void>) => {
    facts.push(check)
    it(name, check)
  }

  fact('are visible on every node as soon as one node has saved them', async () => {
    await saveAll()
    await assertAllPresent()
    closeAll()
  })

  fact('are found on edges and corners, at poles and over the antimeridian', async () => {
    const points = { a: '0 0', b: '0 11.25', c: '90 180', d: '-90 -180', e: '5 180', f: '5 -180' }
    const saves = Object.entries(points).map(([id, at]) => `SAVE edges ${id} ${at}`)
    await open(members.all[1]!, 'write').callAll(saves)
    const boxes = {
      '0 0 0 0': 'a',
      '0 11.25 0 0': 'ab',
      '0 0 0 11.25': 'ab',
      '-90 -180 90 180': 'abcdef',
      '90 3 90 4': 'c',
      '-90 0 -90 0': 'd',
      '0 170 10 190': 'ef',
      '10 180 0 180': 'ef',
      '1 1 2 2': '',
    }
    for (const each of members.all) {
      const client = open(each, 'read')
      for (const [box, ids] of Object.entries(boxes)) {
        const found = (await client.call(`POLY edges ${box}`)).slice(0, -1).map(line => line.split(',')[2])
        assert.equal(found.sort().join(''), ids, `${box} of ${each.id}`)
      }
    }
    closeAll()
  })

  fact('have IDs of any bytes except space and newline, and are not moved by an invalid line', async () => {
    const lines = {
      'SAVE odd a,b 1 2': 'saved',
      'SAVE odd crlf 3 4\r': 'saved',
      'SAVE odd  two 1 2': '"invalid query"',
      'save odd a,b 9 9': '"invalid query"',
      [`SAVE odd ${'x'.repeat(70_000)} 9 9`]: '"invalid query"',
      'SAVE odd a,b NaN 9': '"Invalid float64 value for latitude"',
      'SAVE odd a,b 9 Inf': '"Invalid float64 value for longitude"',
      'SAVE odd a,b 0x10 9': '"Invalid float64 value for latitude"',
    }
    for (const each of members.all) {
      const responses = await open(each, 'write').callAll(Object.keys(lines))
      assert.deepEqual(
        responses,
        Object.values(lines).map(text => `1.0,${text}`),
      )
      assert.deepEqual((await open(each, 'read').call('POLY odd -90 -180 90 180')).sort(), [
        ...['1.0,done', '1.0,odd,a,b,1.000000,2.000000', '1.0,odd,crlf,3.000000,4.000000'],
      ])
    }
    closeAll()
  })

  fact('are still served after garbage input and 1,000 connections, none of which leaks', async () => {
    const random = new Prng(5)
    const [member] = members.all
    const openFiles = () => readdirSync(`/proc/${member!.process.pid}/fd`).length
    const filesBefore = openFiles()
    const ports = [portOf(member!, 'read'), portOf(member!, 'write'), member!.process.port]
    const started = ['', 'GET n t1\n', 'GET n ', 'SAVE n t1 9']
    const talk = (i: number) =>
      new Promise(resolve => {
        const garbage = Buffer.from(numbered(200, () => '').map(() => random.below(256)))
        const socket = connectSocket(ports[i % 3]!, '127.0.0.1')
        socket
          .on('error', () => {})
          .on('close', resolve)
          .resume()
        // Some clients disconnect abruptly.
        socket.end(
          i % 10 === 0 ? garbage : started[i % started.length]!,
          () => i % 7 === 0 && socket.destroy(),
        )
      })
    for (let i = 0; i < connections; i += 50)
      await Promise.all(numbered(50, () => '').map((_, j) => talk(i + j)))
    // The margin is small next to 1,000 connections. It allows for files that the nodes open themselves.
    await eventually('all are closed', 20_000, () => openFiles() < filesBefore + 20)
    const sample = async () => ({
      atS: performance.now() / 1_000,
      ...(await members.client.stats(member!.process.address)),
    })
    let last = await sample()
    await eventually('it is idle', 20_000, async () => {
      if (performance.now() / 1_000 < last.atS + 0.5) return false
      const before = last
      last = await sample()
      return last.cpuS - before.cpuS < 0.25 * (last.atS - before.atS)
    })
    assert.deepEqual(await open(member!, 'read').call('GET n t1'), [
      `1.0,n,t1,0.010000,${longitude}.000000`,
      '1.0,done',
    ])
    closeAll()
  })

  fact('appear in every response exactly once while they move', async () => {
    const moves = scale(200, 10_000)
    const writer = open(members.all[2]!, 'write')
    await writer.call('SAVE one x 0 0')
    let isOver = false
    const requesting = numbered(readers, () => '').map(async (_, i) => {
      const reader = open(members.all[i % 3]!, 'read')
      for (let requested = 0; requested === 0 || !isOver; requested++) {
        const response = await reader.call('POLY one -90 -180 90 180')
        assert.equal(response.length, 2, response.join())
      }
    })
    const saves = numbered(moves, i => `SAVE one x ${(i * 37) % 90} ${((i * 101) % 360) - 180}`)
    await Promise.race([writer.callAll(saves), Promise.all(requesting)])
    isOver = true
    await Promise.all(requesting)
    closeAll()
  })

  fact('leave nothing behind after many moves and queries for missing objects', async () => {
    const [member] = members.all
    const { address } = member!.process
    const stored = async () =>
      (await members.client.run(address, { command: 'GEO.LIST', key: '', args: [] })).response
    const before = await stored()
    const count = scale(500, 100_000)
    const responses = await open(member!, 'read').callAll(numbered(count, i => `GET none${i} x`))
    assert.deepEqual([...new Set(responses)], ['1.0,done'])
    const writer = open(member!, 'write')
    for (let round = 0; round < scale(1, 200); round++)
      await writer.callAll(numbered(many, i => `SAVE one x ${(i * 7) % 90} ${round % 180}`))
    assert.deepEqual(await stored(), before)
    const { rssBytes } = await members.client.stats(address)
    assert.ok(rssBytes < 700n * 2n ** 20n, `${rssBytes} bytes of memory`)
    closeAll()
  })

  it('are reported exactly and in order by fences and subscriptions while nodes are partitioned and killed', async () => {
    const [first, second, third] = members.all as [Member, Member, Member]
    const client = await connect({
      addresses: members.all.map(each => each.process.address),
      timeout: 60_000,
    })
    try {
      await client.geo.createFence('cars', 'yard', { area: { box }, stream: 'yard' })
      // Two clients of the surviving node use the same subscription name.
      const [listener, other] = [open(first, 'read'), open(first, 'read')]
      const writer = open(first, 'write')
      assert.deepEqual(await listener.call('SUBPOLY cars s true -1 0 1 1'), ['1.0,subscribed'])
      assert.deepEqual(await other.call('SUBPOLY cars s true 1 2 -1 2'), ['1.0,subscribed'])
      const moves = await moving(client, async moved => {
        /** Takes `member` away for a while, so that its state is stale when it returns. */
        const without = async (member: Member, end: () => unknown, start: () => void) => {
          for (const line of ['SAVE m gone 1 1', 'SAVE m moved 1 1'])
            assert.deepEqual(await writer.call(line), ['1.0,saved'])
          await end()
          const before = moved()
          assert.deepEqual(await writer.call('DELETE m gone'), ['1.0,deleted'])
          assert.deepEqual(await writer.call('SAVE m moved 2 2'), ['1.0,saved'])
          await eventually('all move again', settledMsMax, () => moved() > before + 10 * objects)
          await saveAll()
          start()
          const isBack = () => open(member, 'read').call('GET m gone')
          assert.doesNotMatch(`${await eventually('it listens', settledMsMax, isBack)}`, /gone/)
          await members.settled(settledMsMax)
          const back = open(member, 'read')
          assert.deepEqual(await back.call('GET m gone'), ['1.0,done'])
          assert.deepEqual(await back.call('GET m moved'), ['1.0,m,moved,2.000000,2.000000', '1.0,done'])
          await assertAllPresent()
        }
        const pairs = [first, second].flatMap(({ id }) => [[third.id, id] as const, [id, third.id] as const])
        await without(
          third,
          () => members.network.change(pairs, { isSilent: true }),
          () => members.network.heal(pairs),
        )
        await without(
          second,
          () => members.down(second, 'kill'),
          () => members.up(second),
        )
      })
      const reported = new Map<string, string[]>()
      for await (const { key, value } of client.consume('yard')) {
        const { event, lat, lon } = JSON.parse(value)
        reported.set(key!, [...(reported.get(key!) ?? []), `${event} ${lat} ${lon}`])
      }
      const all = [...moves.values()].flat()
      const subscriptions = [
        { socket: listener, isWanted: isInside },
        { socket: other, isWanted: ([, longitude]: Point) => longitude === 2 },
      ]
      for (const { socket, isWanted } of subscriptions) {
        const count = all.filter(isWanted).length + 1
        await eventually('every save in the box', 20_000, () => socket.lines.length >= count)
        assert.equal(socket.lines.length, count)
        for (const [id, points] of moves) {
          const pushed = socket.lines.filter(line => line.startsWith(`1.0,s,cars,${id},`))
          assert.deepEqual(
            pushed.map(line => line.split(',').slice(4).map(Number)),
            points.filter(isWanted),
          )
        }
      }
      for (const [id, points] of moves) assert.deepEqual(reported.get(id), eventsOf(points), id)
    } finally {
      closeAll()
      await client.close()
    }
  })

  it('survive a kill of each node, and reach a node that joins', async () => {
    for (const member of [members.all[0]!, members.all[2]!]) {
      await members.down(member, 'kill')
      members.up(member)
      await members.settled(settledMsMax)
    }
    await members.add()
    await members.settled(settledMsMax)
    await assertAllPresent()
    closeAll()
  })

  it('pass the same checks on five nodes after those kills', {
    skip: !isFull && 'npm run test:full',
  }, async () => {
    await members.add()
    await members.settled(settledMsMax)
    for (const check of facts) await check()
  })
})

type Point = readonly [latitude: number, longitude: number]
const isInside = ([, longitude]: Point) => longitude >= box.west && longitude <= box.east

/** Moves all objects until `injectFault` finishes. Each step waits for the previous one to be acknowledged. */
async function moving(
  client: Client,
  injectFault: (moved: () => number) => Promise<void>,
): Promise<Map<string, Point[]>> {
  const moves = new Map(Array.from({ length: objects }, (_, i) => [`car${i}`, [] as Point[]] as const))
  let isOver = false
  let moved = 0
  const all = [...moves].map(async ([id, points], n) => {
    for (let step = 0; !isOver; step++) {
      // The latitude identifies the move.
      const point: Point = [step / 1e6, longitudes[(step * 7 + n * 3 + (step >> 3)) % longitudes.length]!]
      points.push(point)
      await client.geo.save('cars', id, { latitude: point[0], longitude: point[1] })
      moved++
      if (thinkMs > 0) await pause(thinkMs)
    }
  })
  // An area query returns each object once, wherever it is.
  const world = { south: -90, west: -180, north: 90, east: 180 }
  const requesting = (async () => {
    while (!isOver) {
      const ids: string[] = []
      const isStarted = [...moves.values()].every(points => points.length > 1)
      for await (const { id } of client.geo.within('cars', { box: world })) ids.push(id)
      if (isStarted) assert.deepEqual(ids.sort(), [...moves.keys()])
      if (thinkMs > 0) await pause(thinkMs)
    }
  })()
  await Promise.race([injectFault(() => moved), Promise.all(all), requesting])
  isOver = true
  await Promise.all([...all, requesting])
  return moves
}

function eventsOf(points: readonly Point[]): string[] {
  return points.flatMap((point, i) => {
    const was = i > 0 && isInside(points[i - 1]!)
    if (!was && !isInside(point)) return []
    return [`${isInside(point) ? (was ? 'inside' : 'enter') : 'exit'} ${point[0]} ${point[1]}`]
  })
}
