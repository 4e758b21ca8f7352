import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { after, before, describe, it } from 'node:test'
import { RoundhouseError } from '../../../../src/base/errors.ts'
import { getServersSubcommand } from '../../../../src/tools/cli/cluster/get-servers.ts'
import { runCli } from '../../../../src/tools/cli/core/cli.ts'
import { consumeSubcommand, startOf } from '../../../../src/tools/cli/streams/consume.ts'
import { produceSubcommand } from '../../../../src/tools/cli/streams/produce.ts'
import { streamSubcommands } from '../../../../src/tools/cli/streams/streams.ts'
import { FakeStreams } from '../../../wire/grpc/fake-streams.ts'
import { type Harness, startServer, until } from '../../../wire/grpc/harness.ts'
import { fakeShell } from '../fake-cluster.ts'

const subcommands = [...streamSubcommands, produceSubcommand, consumeSubcommand, getServersSubcommand]

describe('the stream subcommands', () => {
  let h: Harness
  const directory = mkdtempSync(join(tmpdir(), 'roundhouse-cli-'))
  before(async () => {
    h = await startServer()
  })
  after(() => {
    rmSync(directory, { recursive: true })
    return h.close()
  })

  /** Runs a subcommand against the node, with `input` as standard input. */
  async function run(line: string, input: string | Readable = '', nodes = h.address) {
    const stdin = typeof input === 'string' ? Readable.from(input === '' ? [] : [Buffer.from(input)]) : input
    const shell = fakeShell({ ROUNDHOUSE_NODE: nodes }, false, stdin)
    const args = line.match(/'[^']*'|\S+/g)!.map(word => word.replace(/^'(.*)'$/, '$1'))
    const exit = await runCli(args, shell, subcommands)
    return { exit, out: shell.stdout.text(), err: shell.stderr.text() }
  }

  it('create, list and describe streams', async () => {
    const created = await run('stream create orders --partitions 2 --retention 7d --retention-bytes 1GiB')
    assert.deepEqual(created, {
      exit: 0,
      out: 'orders: id 1, 2 partitions, kept for 168h, up to 1GiB per partition\n',
      err: '',
    })
    assert.match((await run('stream list')).out, /^NAME .*\norders +1 +2 +168h +1GiB/)
    assert.match(
      (await run('stream describe orders')).out,
      /PARTITION +START +END.*\n0 +0 +0 +0 +0 B +- +0 +n1 +n1 n2\n1 /,
    )
    const [listed] = JSON.parse((await run('stream list -o json')).out)
    assert.deepEqual(
      [listed.name, listed.retention_ms, listed.retention_bytes],
      ['orders', 604_800_000, 2 ** 30],
    )
  })

  it('change the retention', async () => {
    const changed = await run('stream change orders --retention none')
    assert.match(changed.out, /kept up to 1GiB per partition/)
    const nothing = await run('stream change orders')
    assert.deepEqual(
      [nothing.exit, /--retention, --retention-bytes or --compression/.test(nothing.err)],
      [2, true],
    )
  })

  it('reject invalid arguments and state what is expected', async () => {
    for (const [line, text] of [
      ['stream create x --partitions 0', /--partitions: "0" is not an integer from 1 to 1024/],
      [
        'stream create x --retention soon',
        /--retention: "soon" is not a duration such as 36h or 7d, or none/,
      ],
      ['stream create x --retention-bytes much', /is not a size such as 512MiB or 1GiB/],
      ['stream truncate orders', /--before is missing/],
      ['stream create', /stream is missing/],
      ['consume orders --from yesterday', /earliest, latest, an offset, a time such as/],
      ['consume orders --partition -1', /--partition: "-1" is not an integer/],
      ['produce orders --headers novalue', /"novalue" is not name=value/],
    ] as const) {
      const { exit, err } = await run(line, 'x\n')
      assert.equal(exit, 2, line)
      assert.match(err, text)
    }
    const { exit, err } = await run('stream describe nobody')
    assert.deepEqual([exit, err], [1, 'error: ERR no such stream: nobody\n'])
  })

  it('produce one record per line, byte for byte, including empty lines and an unterminated last line', async () => {
    const { exit, out } = await run('produce orders --partition 0', 'one\n\n three \u00e4\nlast')
    assert.deepEqual([exit, out], [0, '4 records in orders/0, offsets 0 to 3\n'])
    assert.equal((await run('consume orders --partition 0')).out, 'one\n\n three \u00e4\nlast\n')
  })

  it('print JSON that can be produced again', async () => {
    const lines = [
      { value: 'a', key: 'k', headers: { h: '1', b: { base64: '/w==' } }, type: 7 },
      { value: { base64: '/wA=' } },
    ]
    const input = lines.map(each => JSON.stringify(each)).join('\n')
    assert.equal((await run('produce orders --json --partition 1', input)).exit, 0)
    const { out } = await run('consume orders --partition 1 -o json')
    const found = out
      .trim()
      .split('\n')
      .map(each => JSON.parse(each))
    for (const [i, { partition, offset, timestamp, ...rest }] of found.entries()) {
      assert.deepEqual([partition, offset, !Number.isNaN(Date.parse(timestamp))], [1, i, true])
      assert.deepEqual(rest, lines[i])
    }
  })

  it('report the number of an invalid line', async () => {
    for (const [line, text] of [
      ['{', /line 2: /],
      ['[]', /line 2: it is not a JSON object; expected \{"value"/],
      ['{"key":"k"}', /line 2: it has no value/],
      ['{"value":"","type":-1}', /line 2: its type/],
      ['{"value":{"base64":"no base64!"}}', /line 2: its value is neither a string nor valid/],
      ['{"value":"","headers":["a"]}', /line 2: its headers are not a list of \[name, value\]/],
    ] as const) {
      const { exit, err } = await run('produce orders --json --partition 1', `{"value":"ok"}\n${line}\n`)
      assert.equal(exit, 2, line)
      assert.match(err, text)
    }
  })

  it('store JSON values as their text, skip blank lines, and stop at an unknown field', async () => {
    await run('stream create objects')
    const input = '{"value":{"id":9007199254740993}}\n \t\n{"value":1.50}\n{"value":21.5,"unit":"C"}\n'
    const { exit, err } = await run('produce objects --json', input)
    assert.deepEqual([exit, /line 4: a record has no field "unit"/.test(err)], [2, true])
    assert.equal((await run('consume objects')).out, '{"id":9007199254740993}\n1.50\n')
  })

  it('reject JSON input that is not UTF-8', async () => {
    const input = Readable.from([Buffer.from([...Buffer.from('{"value":"'), 0xff, ...Buffer.from('"}\n')])])
    const { exit, err } = await run('produce orders --json --partition 1', input)
    assert.deepEqual([exit, /line 1: it is not UTF-8/.test(err)], [2, true])
  })

  it('preserve repeated and unusual header names in JSON', async () => {
    await run('stream create headed')
    const headers = ['{"h":["1","2"],"__proto__":"3","b":[{"base64":"/w=="}]}', '{"h":"1"}']
    await run('produce headed --json', headers.map(each => `{"value":"","headers":${each}}\n`).join(''))
    const { out } = await run('consume headed -o json')
    const found = out.split('\n').map(line => /"headers":(.*)\}$/.exec(line)?.[1])
    assert.deepEqual(found.slice(0, 2), [
      headers[0]!.replace('[{"base64":"/w=="}]', '{"base64":"/w=="}'),
      headers[1],
    ])
  })

  it('produce every record before an invalid or oversized line, and none after it', async () => {
    await run('stream create mistaken')
    const numbers = Array.from({ length: 2_500 }, (_, i) => `${i}\n`)
    const json = numbers.map(each => `{"value":"${each.trim()}"}\n`).join('')
    const [long, behind] = ['x'.repeat(9_000_000), '{"value":"behind"}\n']
    const tooLarge =
      /^2500 records were acknowledged before that\nerror: line 2501 is too large \(9,000,\d+ bytes; at most 8,38/
    for (const [line, input, code, output] of [
      ['--json', `${json}{"key":"k"}\n${behind}`, 2, /^2500 records .*\nerror: line 2501: it has no value/],
      ['--json', `${json}{"value":"${long}"}\n${behind}`, 1, tooLarge],
      ['--key k', `${numbers.join('')}${long}\nbehind\n`, 1, tooLarge],
    ] as const) {
      const { exit, err } = await run(`produce mistaken ${line}`, input)
      assert.deepEqual([exit, output.test(err)], [code, true], err)
    }
    const { out } = await run('consume mistaken')
    assert.equal(out, [...numbers, ...numbers, ...numbers].join(''))
    const reported = JSON.parse((await run('produce mistaken -o json', `a\n${long}\nbehind\n`)).out)
    assert.deepEqual(
      [reported.error.code, reported.outcome, reported.records, reported.line],
      ['TOO_LARGE', 'partly_applied', 1, 2],
    )
  })

  it('accept a line of the maximum record size, and not one byte more', async () => {
    await run('stream create large')
    const { err } = await run('produce large --key k --headers a=b', 'x'.repeat(2 ** 23))
    const max = Number(/at most ([\d,]+)\)/.exec(err)![1]!.replaceAll(',', ''))
    assert.equal((await run('produce large --key k --headers a=b', 'x'.repeat(max))).exit, 0)
    assert.equal((await run('produce large --key k --headers a=b', 'x'.repeat(max + 1))).exit, 1)
  })

  it('produce only whole records when Ctrl-C interrupts the input', async () => {
    await run('stream create cut')
    const shell = fakeShell({ ROUNDHOUSE_NODE: h.address }, false, new Readable({ read() {} }))
    const input = shell.stdin.stream as Readable
    const running = runCli(['produce', 'cut'], shell, subcommands)
    input.push('whole\nhal')
    await until('the first is there', () => h.service.streams.batches.at(-1)?.stream === 'cut')
    shell.controller.abort()
    assert.equal(await running, 130)
    assert.equal(shell.stdout.text(), '1 record in cut/0, offset 0\n')
    assert.equal((await run('consume cut')).out, 'whole\n')
  })

  it('report a missing response as an unknown outcome', async () => {
    const { streams } = h.service
    const { create, delete: remove } = FakeStreams.prototype
    streams.create = streams.delete = async () => {
      throw new RoundhouseError('OUTCOME_UNKNOWN', { why: 'of the test' })
    }
    try {
      for (const line of ['stream create once', 'stream delete once']) {
        const { exit, out } = await run(`${line} -o json --timeout 1s`)
        assert.deepEqual([exit, JSON.parse(out).outcome], [75, 'unknown'], line)
      }
    } finally {
      Object.assign(streams, { create, delete: remove })
    }
  })

  it('do not treat an empty stream name as `default`', async () => {
    await run('produce default', 'kept\n')
    for (const line of [
      ...['stream delete', 'stream truncate --before 1', 'stream describe', 'stream change --retention 7d'],
      ...['produce', 'consume'],
    ]) {
      const shell = fakeShell({ ROUNDHOUSE_NODE: h.address }, false, Readable.from([Buffer.from('x\n')]))
      assert.equal(await runCli([...line.split(' '), ''], shell, subcommands), 2, line)
      assert.match(shell.stderr.text(), /stream name is empty/)
    }
    assert.equal((await run('consume default')).out, 'kept\n')
  })

  it('apply a key and headers to all records', async () => {
    await run('produce orders --key u42 --headers a=1,b=x=y', 'v\n')
    const [record] = h.service.streams.batches.at(-1)!.records
    assert.equal(Buffer.from(record!.key!).toString(), 'u42')
    assert.deepEqual(
      record!.headers.map(({ name, value }) => [name, Buffer.from(value).toString()]),
      [
        ['a', '1'],
        ['b', 'x=y'],
      ],
    )
  })

  it('send records with the same key to the same partition as every other producer', async () => {
    await run('stream create keyed --partitions 8')
    const keys = Array.from({ length: 40 }, (_, i) => JSON.stringify({ value: `${i}`, key: `k${i % 10}` }))
    const { out } = await run('produce keyed --json', keys.join('\n'))
    assert.match(out, /in keyed\/\d/)
    const positions = new Map<string, Set<number | null>>()
    for (const { stream, partition, records } of h.service.streams.batches)
      for (const { key } of stream === 'keyed' ? records : []) {
        const name = Buffer.from(key!).toString()
        positions.set(name, (positions.get(name) ?? new Set()).add(partition))
      }
    assert.ok([...positions.values()].every(each => each.size === 1))
    assert.ok(new Set([...positions.values()].flatMap(each => [...each])).size > 1)
  })

  it('produce each record once even if calls are interrupted', async () => {
    await run('stream create once')
    let calls = 0
    const seen: { sequence: number; first: string }[] = []
    h.service.streams.onProduce = ({ stream, session, records }) => {
      if (stream !== 'once') return
      seen.push({ sequence: session!.sequence, first: Buffer.from(records[0]!.value).toString() })
      if (++calls === 2) throw new RoundhouseError('OUTCOME_UNKNOWN', { why: 'for the test' })
    }
    const path = join(directory, 'lines')
    const lines = Array.from({ length: 5_000 }, (_, i) => `line ${i}`)
    writeFileSync(path, lines.join('\n'))
    const { exit, out } = await run(`produce once --file ${path}`)
    h.service.streams.onProduce = () => {}
    assert.equal(exit, 0)
    assert.equal(out, '5000 records in once/0, offsets 0 to 4999\n')
    const [, second] = seen
    assert.ok(seen.filter(each => each.sequence === second!.sequence).length === 2, 'it was sent again')
    for (const { sequence, first } of seen)
      assert.equal(first, seen.find(each => each.sequence === sequence)!.first)
  })

  it('use the shared session for a few records, and a session of their own for many', async () => {
    await run('stream create few')
    const seen: { id: string; sequence: number }[] = []
    h.service.streams.onProduce = ({ session }) => {
      seen.push({ id: Buffer.from(session!.id).toString('hex'), sequence: session!.sequence })
    }
    try {
      for (let i = 0; i < 3; i++) assert.equal((await run('produce few', 'x\n')).exit, 0)
      const shared = new Set(seen.map(({ id }) => id))
      // The shared session may have rolled over, which it does every half hour.
      assert.ok(shared.size <= 2 && new Set(seen.map(({ sequence }) => sequence)).size === 3)
      assert.equal((await run('produce few --timeout 5m', 'x\n')).exit, 0)
      assert.deepEqual([shared.has(seen[3]!.id), seen[3]!.sequence], [false, 1])
      seen.length = 0
      const { exit, out } = await run('produce few', 'y\n'.repeat(9_500))
      assert.deepEqual([exit, out], [0, '9500 records in few/0, offsets 4 to 9503\n'])
      const own = seen.filter(({ sequence }) => sequence <= 10)
      assert.deepEqual([seen.length, own.map(({ sequence }) => sequence)], [10, [1, 2, 3, 4, 5, 6]])
      assert.equal(new Set(own.map(({ id }) => id)).size, 1)
    } finally {
      h.service.streams.onProduce = () => {}
    }
  })

  it('switch to their own session if the shared one is full and the records were sent only once', async () => {
    await run('stream create crowded')
    const full = new RoundhouseError('SESSION_FULL', { what: 'sequences of this session', max: 1_024 })
    const sequences: number[] = []
    let isUndecided = false
    h.service.streams.onProduce = ({ session }) => {
      sequences.push(session!.sequence)
      if (session!.sequence < 10) return
      if (isUndecided && sequences.length === 1)
        throw new RoundhouseError('OUTCOME_UNKNOWN', { why: 'for the test' })
      throw full
    }
    try {
      const { exit, out } = await run('produce crowded', 'x\n')
      assert.deepEqual([exit, out], [0, '1 record in crowded/0, offset 0\n'])
      assert.deepEqual([sequences.length, sequences[1]], [2, 1])
      isUndecided = true
      sequences.length = 0
      const { exit: undecided, err } = await run('produce crowded --timeout 2s', 'x\n')
      assert.deepEqual(
        [undecided, /unknown/i.test(err), sequences.every(each => each > 10)],
        [75, true, true],
      )
    } finally {
      h.service.streams.onProduce = () => {}
    }
  })

  it('report how many records were acknowledged before an error', async () => {
    await run('stream create full')
    let calls = 0
    h.service.streams.onProduce = () => {
      if (++calls > 1) throw new RoundhouseError('DISK_FULL', { shard: 1 })
    }
    const input = new Readable({ read() {} })
    const running = run('produce full', input)
    input.push('first\n')
    await until('the first is there', () => calls === 1)
    input.push('second\n')
    input.push(null)
    const { exit, err } = await running
    h.service.streams.onProduce = () => {}
    assert.equal(exit, 75)
    assert.match(err, /^1 records were acknowledged before that\nerror: DISK_FULL/)
  })

  it('report in JSON how many records were acknowledged and how many have an unknown outcome', async () => {
    const acknowledged = (stream: string, records: number) => ({
      stream,
      records,
      partitions: [{ partition: 0, first: 0, last: records - 1, records }],
    })
    await run('stream create told')
    assert.deepEqual(JSON.parse((await run('produce told -o json', 'x\nx\n')).out), {
      outcome: 'applied',
      ...acknowledged('told', 2),
    })
    const cases = [
      [{ code: 'DISK_FULL', facts: { shard: 1 } }, 'partly_applied', 0],
      [{ code: 'OUTCOME_UNKNOWN', facts: { why: 'of the test' } }, 'unknown', 500],
    ] as const
    const calls = new Map<string, number>()
    h.service.streams.onProduce = ({ stream }) => {
      calls.set(stream, (calls.get(stream) ?? 0) + 1)
      const rejected = cases.find(([{ code }]) => stream.startsWith(code))
      if (calls.get(stream)! > 2) throw new RoundhouseError(rejected![0].code, rejected![0].facts as never)
    }
    const lines = 'x\n'.repeat(2_500)
    // Run the cases concurrently, because an unknown outcome is retried until its timeout.
    const reports = cases.flatMap(([{ code }, outcome, unknown]) => [
      async () => {
        await run(`stream create ${code}.json`)
        const { exit, out, err } = await run(`produce ${code}.json --timeout 4s -o json`, lines)
        const { error, ...rest } = JSON.parse(out)
        assert.deepEqual([exit, err, error.code], [75, '', code])
        assert.deepEqual(rest, { outcome, ...acknowledged(`${code}.json`, 2_000), unknown })
      },
      async () => {
        await run(`stream create ${code}.text`)
        const { exit, out, err } = await run(`produce ${code}.text --timeout 4s`, lines)
        const ofUnknown = unknown === 0 ? '' : `; the outcome of ${unknown} more is unknown`
        const start = `2000 records were acknowledged before that${ofUnknown}\nerror: `
        assert.deepEqual([exit, out, err.slice(0, start.length)], [75, '', start])
      },
    ])
    await Promise.all(reports.map(report => report()))
    h.service.streams.onProduce = () => {}
    const unreachable = await run('produce told --timeout 300ms -o json', 'x\n', '127.0.0.1:1')
    const { error, ...rest } = JSON.parse(unreachable.out)
    assert.deepEqual([unreachable.exit, error.code], [75, 'UNREACHABLE'])
    assert.deepEqual(rest, { outcome: 'not_applied', stream: 'told', records: 0, partitions: [], unknown: 0 })
  })

  it('report an unknown outcome if any attempt may have been appended, whatever the other attempts returned', async () => {
    await run('stream create doubted')
    let calls = 0
    h.service.streams.onProduce = () => {
      if (++calls === 1) return
      throw calls === 2
        ? new RoundhouseError('OUTCOME_UNKNOWN', { why: 'of the test' })
        : new RoundhouseError('DISK_FULL', { shard: 1 })
    }
    const { exit, out } = await run('produce doubted -o json', 'x\n'.repeat(1_200))
    h.service.streams.onProduce = () => {}
    const { error, outcome, unknown } = JSON.parse(out)
    assert.deepEqual([exit, error.code, outcome, unknown], [75, 'OUTCOME_UNKNOWN', 'unknown', 200])
    assert.match(error.message, /DISK_FULL/)
  })

  it('merge all partitions, and stop at the last record or at --max', async () => {
    const { out } = await run('consume keyed')
    assert.equal(out.trim().split('\n').length, 40)
    assert.equal((await run('consume keyed --max 7')).out.trim().split('\n').length, 7)
  })

  it('follow a stream until a signal arrives', async () => {
    await run('stream create tail')
    await run('produce tail', 'old\n')
    const shell = fakeShell({ ROUNDHOUSE_NODE: h.address })
    const running = runCli(['consume', 'tail', '--follow'], shell, subcommands)
    await until('it waits', () => h.service.streams.waiting === 1)
    await run('produce tail', 'new\n')
    await until('it came', () => shell.stdout.text() === 'new\n')
    shell.controller.abort()
    assert.equal(await running, 0)
    assert.equal(shell.stderr.text(), '')
  })

  it('start consuming at --from', async () => {
    assert.equal((await run('consume tail --from 1')).out, 'new\n')
    assert.equal((await run('consume tail --from earliest')).out, 'old\nnew\n')
    assert.equal((await run('consume tail --from latest')).out, '')
    const beyond = await run('consume tail --from 99')
    assert.deepEqual([beyond.exit, /99; tail\/0 holds 0 to 1/.test(beyond.err)], [1, true])
  })

  it('start at one offset in all partitions, even if some have not reached it or have trimmed it', async () => {
    await run('stream create uneven --partitions 3')
    for (const [partition, count] of [5, 1, 5].entries()) {
      const lines = Array.from({ length: count }, (_, i) => `${partition}:${i}\n`).join('')
      await run(`produce uneven --partition ${partition}`, lines)
    }
    await run('stream truncate uneven --partition 2 --before 4')
    const sorted = (text: string) => text.trim().split('\n').sort()
    const reported = [
      'partition 1: nothing from 3 on, its next record gets 1',
      'partition 2: 3 to 3 are gone',
    ]
    const { exit, out, err } = await run('consume uneven --from 3')
    assert.deepEqual([exit, sorted(out), sorted(err)], [0, ['0:3', '0:4', '2:4'], reported])

    const shell = fakeShell({ ROUNDHOUSE_NODE: h.address })
    const running = runCli(['consume', 'uneven', '--from', '3', '--follow'], shell, subcommands)
    await until('they wait', () => h.service.streams.waiting === 3)
    await run('produce uneven --partition 1', '1:1\n1:2\n1:3\n')
    await until('it came', () => shell.stdout.text().includes('1:3'))
    shell.controller.abort()
    assert.equal(await running, 0)
    assert.deepEqual(sorted(shell.stdout.text()), ['0:3', '0:4', '1:3', '2:4'])
    assert.deepEqual(sorted(shell.stderr.text()), reported)
  })

  it('report an offset that is in no partition, or not in the given one', async () => {
    const nowhere = await run('consume uneven --from 99')
    assert.deepEqual([nowhere.exit, nowhere.out], [1, ''])
    assert.match(nowhere.err, /\nerror: ERR offset out of range: 99; uneven\/\d holds /)
    for (const location of ['--partition 1 --from 9', '--partition 2 --from 3']) {
      const { exit, err } = await run(`consume uneven ${location}`)
      assert.deepEqual([exit, err.startsWith('error: ERR offset out of range')], [1, true], err)
    }
  })

  it('truncate and delete streams', async () => {
    assert.equal((await run('stream truncate tail --before 1')).out, 'tail/0 starts at 1\n')
    assert.equal((await run('consume tail')).out, 'new\n')
    assert.equal((await run('stream delete tail')).out, 'deleted tail\n')
    assert.equal((await run('consume tail')).exit, 1)
  })

  it('list the servers in the legacy format', async () => {
    const { out } = await run(`getservers --addr ${h.address}`, '', '127.0.0.1:1')
    assert.equal(
      out,
      'servers:\n\t- id:"n1" rpc_addr:"n1.example:8080" is_leader:true\n\t- id:"n2" rpc_addr:"n2.example:8080"\n',
    )
  })

  it('report an unreachable node', async () => {
    const { exit, err } = await run('produce orders --timeout 300ms', 'x\n', '127.0.0.1:1')
    assert.deepEqual([exit, /no response from 127\.0\.0\.1:1/.test(err)], [75, true])
  })
})

describe('--from', () => {
  it('accepts offsets, keywords, times and ages', () => {
    const nowMs = Date.parse('2026-11-20T12:00:00Z')
    assert.deepEqual(startOf('17', nowMs), 17)
    assert.deepEqual(startOf('latest', nowMs), 'latest')
    assert.deepEqual(startOf('2026-11-20T10:00:00Z', nowMs), new Date(nowMs - 7_200_000))
    assert.deepEqual(startOf('2026-11-20 10:00:00Z', nowMs), new Date(nowMs - 7_200_000))
    assert.deepEqual(startOf('2h', nowMs), new Date(nowMs - 7_200_000))
    for (const wrong of ['', '-1', '1.5', 'soon', '2026-13-40T00:00', '2026-06-31', '2026-11-20T10:00 or so'])
      assert.throws(() => startOf(wrong, nowMs), wrong)
  })

  it('uses local time for a time or date without a zone', () => {
    const before = process.env.TZ
    try {
      process.env.TZ = 'Asia/Tokyo'
      for (const [text, utc] of [
        ['2026-11-20', '2026-11-19T15:00:00Z'],
        ['2026-11-20T10:00', '2026-11-20T01:00:00Z'],
        ['2026-11-20 10:00:07.25', '2026-11-20T01:00:07.250Z'],
        ['2026-11-20T10:00Z', '2026-11-20T10:00:00Z'],
        ['2026-11-20T10:00-02:00', '2026-11-20T12:00:00Z'],
      ] as const)
        assert.deepEqual(startOf(text, 0), new Date(utc), text)
    } finally {
      if (before === undefined) delete process.env.TZ
      else process.env.TZ = before
    }
  })
})
