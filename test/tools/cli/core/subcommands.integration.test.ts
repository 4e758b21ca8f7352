import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { after, describe, it } from 'node:test'
import { status } from '@grpc/grpc-js'
import { supportedLevel } from '../../../../src/base/feature-levels.ts'
import { MapResponse, StatsResponse } from '../../../../src/base/gen/roundhouse/v1/admin.ts'
import { healthSubcommand } from '../../../../src/tools/cli/cluster/health.ts'
import { leaveSubcommand } from '../../../../src/tools/cli/cluster/leave.ts'
import { nodesSubcommand } from '../../../../src/tools/cli/cluster/nodes.ts'
import { rebalanceSubcommand } from '../../../../src/tools/cli/cluster/rebalance.ts'
import { shardsSubcommand } from '../../../../src/tools/cli/cluster/shards.ts'
import { statusSubcommand } from '../../../../src/tools/cli/cluster/status.ts'
import { runCli } from '../../../../src/tools/cli/core/cli.ts'
import { parseNodes } from '../../../../src/tools/cli/core/connection.ts'
import { detailOf } from '../../../../src/tools/cli/core/progress.ts'
import { Interrupted } from '../../../../src/tools/cli/core/shell.ts'
import { versionSubcommand } from '../../../../src/tools/cli/core/version.ts'
import { getSubcommand } from '../../../../src/tools/cli/keys/get.ts'
import { runSubcommand } from '../../../../src/tools/cli/keys/run.ts'
import { setSubcommand } from '../../../../src/tools/cli/keys/set.ts'
import { freePort } from '../../../support/cluster-node.ts'
import {
  count,
  type FakeNode,
  type FakeResponses,
  fakeNode,
  fakeShell,
  nil,
  rebalanceOf,
  rejection,
  statusOf,
  success,
  value,
} from '../fake-cluster.ts'

const subcommands = [
  setSubcommand,
  getSubcommand,
  runSubcommand,
  statusSubcommand,
  nodesSubcommand,
  shardsSubcommand,
  rebalanceSubcommand,
  leaveSubcommand,
  healthSubcommand,
  versionSubcommand,
]
const open: { close(): void }[] = []
after(() => {
  for (const each of open) each.close()
})

async function start(responses: FakeResponses): Promise<FakeNode> {
  const node = await fakeNode(responses)
  open.push(node)
  return node
}

async function withInput(
  input: Uint8Array,
  nodes: readonly { address: string }[],
  ...args: string[]
): Promise<{ code: number; out: string; err: string }> {
  const env = { ROUNDHOUSE_NODE: nodes.map(node => node.address).join(',') }
  const shell = fakeShell(env, false, Readable.from([input.subarray(0, 3), input.subarray(3)]))
  const code = await runCli(args, shell, subcommands)
  return { code, out: shell.stdout.text(), err: shell.stderr.text() }
}

async function roundhouse(
  nodes: readonly { address: string }[],
  ...args: string[]
): Promise<{ code: number; out: string; err: string; json: () => Record<string, unknown> }> {
  const shell = fakeShell({ ROUNDHOUSE_NODE: nodes.map(node => node.address).join(',') })
  const code = await runCli(args, shell, subcommands)
  const out = shell.stdout.text()
  return { code, out, err: shell.stderr.text(), json: () => JSON.parse(out) }
}

/** Returns an address on which nothing listens. */
async function nowhere(): Promise<{ address: string }> {
  return { address: `127.0.0.1:${await freePort()}` }
}

describe('a list of nodes', () => {
  it('gives a bare port the preceding host', () => {
    assert.deepEqual(parseNodes('10.0.0.1:1,2, n3,[::1]:4,5', 'here'), [
      '10.0.0.1:1',
      '10.0.0.1:2',
      'n3:8080',
      '[::1]:4',
      '[::1]:5',
    ])
    assert.deepEqual(parseNodes('8081', 'here'), ['127.0.0.1:8081'])
    assert.throws(() => parseNodes('a:b', 'here'), /here: "a:b" is not host:port/)
  })
})

describe('set and get', () => {
  it('print OK, the value, or (nil), and exit with 0', async () => {
    const store = new Map<string, string>()
    const node = await start({
      command: ({ command, key, args }) => {
        const found = store.get(key)
        if (command === 'GET') return found === undefined ? nil() : value(found)
        store.set(key, args[0]!.toString())
        return success(true)
      },
    })
    assert.deepEqual(await pick(roundhouse([node], 'get', 'greeting')), [0, '(nil)\n'])
    assert.deepEqual(await pick(roundhouse([node], 'set', 'greeting', 'hello')), [0, 'OK\n'])
    assert.deepEqual(await pick(roundhouse([node], 'get', 'greeting')), [0, 'hello\n'])
    const json = await roundhouse([node], 'get', 'greeting', '-o', 'json')
    assert.deepEqual(json.json(), { key: 'greeting', value: 'hello', revision: 7 })
    assert.equal((await roundhouse([node], 'get', 'none', '-o', 'json')).json().value, null)
  })

  it('translate the options of set into those of the command', async () => {
    const node = await start({ command: () => success(true) })
    await roundhouse([node], 'set', 'k', '', '--ex', '5', '--nx')
    const [request] = node.requests
    assert.deepEqual([request!.command, request!.key], ['SET', 'k'])
    assert.deepEqual(request!.args.map(String), ['', 'EX', '5', 'NX'])
  })

  it('round-trip any bytes from a file or standard input', async () => {
    const folder = mkdtempSync(join(tmpdir(), 'roundhouse-set-'))
    try {
      const bytes = Uint8Array.from({ length: 70_000 }, (_, index) => index % 251)
      writeFileSync(join(folder, 'value'), bytes)
      const node = await start({
        command: ({ command }) => (command === 'SET' ? success(true) : value(Uint8Array.of(0x41))),
      })
      assert.deepEqual(
        await pick(roundhouse([node], 'set', 'k', '--file', join(folder, 'value'), '--ex', '5')),
        [0, 'OK\n'],
      )
      assert.deepEqual(await pick(withInput(bytes, [node], 'set', 'k', '-')), [0, 'OK\n'])
      for (const request of node.requests) assert.deepEqual(Uint8Array.from(request.args[0]!), bytes)
      assert.deepEqual(node.requests[0]!.args.slice(1).map(String), ['EX', '5'])
      assert.deepEqual(await pick(roundhouse([node], 'get', 'k', '--raw')), [0, 'A'])
    } finally {
      rmSync(folder, { recursive: true })
    }
  })

  it('keep UTF-16 byte for byte and say so, and turn it into UTF-8 with --text', async () => {
    const node = await start({ command: () => success(true) })
    const saved = Buffer.from('\ufeffgr\u00fc\u00dfe\r\n', 'utf16le')
    const retained = await withInput(saved, [node], 'set', 'k', '-')
    const turned = await withInput(saved, [node], 'set', 'k', '-', '--text')
    assert.match(retained.err, /^warning: .* UTF-16.*--text/)
    assert.deepEqual([retained.code, turned.code, turned.err], [0, 0, ''])
    const stored = node.requests.map(({ args }) => Buffer.from(args[0]!))
    assert.deepEqual(stored, [saved, Buffer.from('gr\u00fc\u00dfe\n')])
    const none = await withInput(Buffer.from('\u00fc', 'latin1'), [node], 'set', 'k', '-', '--text')
    assert.deepEqual([none.code, none.err], [1, 'error: line 1 is not UTF-8: save it as UTF-8\n'])
  })

  it('reject a missing value, two values, and a file that does not exist', async () => {
    const cases = [
      [['set', 'k'], /value is missing: pass it as an argument, with --file FILE/],
      [['set', 'k', 'v', '--file', 'f'], /a value and --file are given/],
      [['set', 'k', '--file', '/nowhere/at/all'], /--file \/nowhere\/at\/all: ENOENT/],
      [['set', 'k', '-'], /standard input is in use by the prompt/],
      [['set', 'k', 'v', '--text'], /--text requires --file FILE or -/],
    ] as const
    for (const [args, expected] of cases) {
      const { code, err } = await roundhouse([], ...args)
      assert.equal(code, 2)
      assert.match(err, expected)
    }
    const huge = await withInput(new Uint8Array(2 ** 23 + 1), [], 'set', 'k', '-')
    assert.match(huge.err, /standard input is larger than 8388608 bytes/)
  })

  it('exit with 1 for a missing key in raw output', async () => {
    const node = await start({ command: () => nil() })
    assert.deepEqual(await pick(roundhouse([node], 'get', 'k', '--raw')), [1, ''])
  })

  it('print non-UTF-8 bytes as base64 in JSON', async () => {
    const node = await start({ command: () => value(Uint8Array.of(0xff, 0)) })
    assert.deepEqual((await roundhouse([node], 'get', 'k', '-o', 'json')).json().value, { base64: '/wA=' })
  })
})

describe('run', () => {
  it('sends any command and prints its reply', async () => {
    const node = await start({
      command: ({ command }) => (command === 'HSET' ? success(true, 1n) : count(2n)),
    })
    assert.deepEqual(await pick(roundhouse([node], 'run', 'HSET', 'user', 'name', 'Ada')), [
      0,
      '(integer) 1\n',
    ])
    assert.deepEqual(await pick(roundhouse([node], 'run', 'INCRBY', 'n', '-1')), [0, '(integer) 2\n'])
    assert.deepEqual(node.requests[1]!.args.map(String), ['-1'])
  })

  it('distinguishes an empty first argument from a missing one', async () => {
    const node = await start({ command: () => value('') })
    await roundhouse([node], 'run', 'ECHO', '')
    await roundhouse([node], 'run', 'PING')
    assert.deepEqual(
      node.requests.map(({ key, args }) => [key, args.map(String)]),
      [
        ['', ['']],
        ['', []],
      ],
    )
  })

  it('suggests the closest match for an unknown command', async () => {
    const node = await start({
      command: ({ command }) =>
        rejection(
          status.INVALID_ARGUMENT,
          'UNKNOWN_COMMAND',
          `ERR unknown command '${command}': known are A B`,
        ),
    })
    const { code, err } = await roundhouse([node], 'run', 'HGETAL', 'k')
    assert.equal(code, 1)
    assert.match(
      err,
      /^error: ERR unknown command 'HGETAL': did you mean HGETALL\? "roundhouse help commands"/,
    )
  })

  it('prints the error message and exits with 1 if the command is rejected', async () => {
    const node = await start({
      command: () => rejection(status.FAILED_PRECONDITION, 'WRONG_TYPE', 'WRONGTYPE it is a hash'),
    })
    const { code, err } = await roundhouse([node], 'run', 'INCR', 'user')
    assert.equal(code, 1)
    assert.match(err, /WRONGTYPE it is a hash/)
    const json = (await roundhouse([node], 'run', 'INCR', 'user', '-o', 'json')).json()
    assert.deepEqual(json, {
      error: { code: 'WRONG_TYPE', message: 'WRONGTYPE it is a hash' },
      outcome: 'not_applied',
    })
    assert.equal(node.requests.length, 2)
  })

  it('tries another node when one is overloaded, and exits with 75 when all are', async () => {
    const overloaded = {
      command: () => rejection(status.RESOURCE_EXHAUSTED, 'OVERLOADED', 'OVERLOADED queue'),
    }
    const [one, two] = [await start(overloaded), await start(overloaded)]
    const other = await start({ command: () => count(1n) })
    assert.equal((await roundhouse([one, other], 'run', 'INCR', 'n')).code, 0)
    const { code, json } = await roundhouse(
      [one, two],
      'run',
      'INCR',
      'n',
      '--timeout',
      // Long enough to expire between two calls, even on a busy machine.
      '1500ms',
      '-o',
      'json',
    )
    assert.deepEqual([code, json().outcome], [75, 'not_applied'])
  })
})

describe('a CLI call to a failing cluster', () => {
  it('uses the first node that responds', async () => {
    const node = await start({ command: () => value('x') })
    assert.deepEqual(await pick(roundhouse([await nowhere(), node], 'get', 'k')), [0, 'x\n'])
  })

  it('exits with 75 if no node is reachable, and lists the attempts and what to do', async () => {
    const [one, two] = [await nowhere(), await nowhere()]
    const { code, err } = await roundhouse([one, two], 'get', 'k')
    assert.equal(code, 75)
    assert.match(err, new RegExp(`${one.address}, ${two.address}.*npm start`))
    assert.equal((await roundhouse([one], 'set', 'k', 'v', '-o', 'json')).json().outcome, 'not_applied')
  })

  it('exits with 75 for an unresolvable host name, and gives no irrelevant advice', async () => {
    const one = await roundhouse([{ address: 'nohost.invalid:8080' }], 'get', 'k')
    assert.equal(one.code, 75)
    assert.match(
      one.err,
      /^error: cannot reach nohost\.invalid:8080: .*the name nohost\.invalid cannot be resolved \(/,
    )
    assert.doesNotMatch(one.err, /npm start/)
    const existing = await nowhere()
    const { err } = await roundhouse([{ address: 'nohost.invalid:8080' }, existing], 'get', 'k')
    assert.match(
      err,
      new RegExp(`nohost\\.invalid:8080, ${existing.address}; the name nohost\\.invalid cannot be resolved`),
    )
    assert.doesNotMatch((await roundhouse([existing], 'get', 'k')).err, /resolved/)
  })

  it('retries an interrupted write on another node in the same session', async () => {
    const broken = await start({
      command: () => {
        broken.close()
        return 'silence'
      },
    })
    const node = await start({ command: () => success(true) })
    assert.deepEqual(await pick(roundhouse([broken, node], 'set', 'k', 'v')), [0, 'OK\n'])
    const [first, second] = [broken.requests[0]!, node.requests[0]!]
    assert.deepEqual([first.session, first.sequence], [second.session, second.sequence])
  })

  it('is retried while there is no leader', async () => {
    let requested = 0
    const node = await start({
      command: () => {
        requested += 1
        return requested < 3
          ? rejection(status.UNAVAILABLE, 'NO_LEADER', 'CLUSTERDOWN shard 1')
          : success(true)
      },
    })
    assert.deepEqual(await pick(roundhouse([node], 'set', 'k', 'v')), [0, 'OK\n'])
    assert.equal(requested, 3)
  })

  it('never reports an unknown outcome as a failure', async () => {
    const silent = await start({ command: () => 'silence' })
    const { code, json } = await roundhouse([silent], 'set', 'k', 'v', '--timeout', '1s', '-o', 'json')
    assert.deepEqual([code, json().outcome], [75, 'unknown'])
    let requested = 0
    const undecided = await start({
      command: () => {
        requested += 1
        return requested === 1
          ? rejection(status.DEADLINE_EXCEEDED, 'OUTCOME_UNKNOWN', 'outcome unknown')
          : rejection(status.UNAVAILABLE, 'NO_LEADER', 'CLUSTERDOWN')
      },
    })
    const later = await roundhouse([undecided], 'set', 'k', 'v', '--timeout', '1500ms', '-o', 'json')
    assert.deepEqual([later.code, later.json().outcome], [75, 'unknown'])
  })

  it('does not treat a rejected retry as the outcome of the first attempt', async () => {
    for (const [kind, code] of [
      [status.RESOURCE_EXHAUSTED, 'DISK_FULL'],
      [status.FAILED_PRECONDITION, 'SESSION_STALE'],
    ] as const) {
      let requested = 0
      const node = await start({
        command: () => {
          requested += 1
          return requested === 1
            ? rejection(status.DEADLINE_EXCEEDED, 'OUTCOME_UNKNOWN', 'outcome unknown')
            : rejection(kind, code, code)
        },
      })
      const { code: exit, json } = await roundhouse([node], 'set', 'k', 'v', '-o', 'json')
      assert.deepEqual([exit, json().outcome, requested], [75, 'unknown', 2])
    }
  })

  it('reports no unknown outcome for a read', async () => {
    const silent = await start({ command: () => 'silence' })
    const { code, json } = await roundhouse([silent], 'get', 'k', '--timeout', '300ms', '-o', 'json')
    assert.deepEqual([code, json().outcome], [75, undefined])
  })

  it('stops on Ctrl-C with a one-word message and the exit status of the signal', async () => {
    for (const [number, code] of [
      [2, 130],
      [15, 143],
    ] as const) {
      const shell = fakeShell()
      // This server accepts connections but never responds.
      const silent = createServer(socket => {
        shell.controller.abort(new Interrupted(number))
        // grpc-js would keep waiting for the first frame.
        open.push({ close: () => socket.destroy() })
      })
      open.push(silent)
      await new Promise<void>(resolve => silent.listen(0, '127.0.0.1', resolve))
      const { port } = silent.address() as { port: number }
      assert.equal(await runCli(['get', 'k', '--node', `127.0.0.1:${port}`], shell, subcommands), code)
      assert.equal(shell.stderr.text(), 'interrupted\n')
    }
  })

  it('reports a port that speaks another protocol', async () => {
    const server = createServer(socket =>
      socket.on('error', () => {}).end('HTTP/1.1 400 Bad Request\r\n\r\n'),
    ).listen(0, '127.0.0.1')
    open.push(server)
    await new Promise(resolve => server.once('listening', resolve))
    const address = `127.0.0.1:${(server.address() as { port: number }).port}`
    assert.equal((await roundhouse([{ address }], 'get', 'k', '--timeout', '2s')).code, 75)
  })
})

describe('status', () => {
  it('prints the documented JSON', async () => {
    const node = await start({
      status: () =>
        statusOf(
          { n1: 'a:1' },
          { rebalance: rebalanceOf({ state: 'running', movesTotal: 4, bytesDone: 9n, etaS: 3 }) },
        ),
    })
    const { code, json } = await roundhouse([node], 'status', '-o', 'json')
    const shard = { term: 3, leader: 'n1', voters: ['n1'], learners: [], applied: 12 }
    assert.equal(code, 0)
    assert.deepEqual(json(), {
      verdict: {
        state: 'healthy',
        summary: '1 of 1 node up, 2 of 2 shards available, 1 voter per shard',
        findings: [],
      },
      cluster_id: 'c1',
      epoch: 5,
      feature_level: 1,
      replication_factor: null,
      pins: [],
      lagging: [],
      nodes: [
        {
          node_id: 'n1',
          address: 'a:1',
          client_address: 'a:1',
          state: 'alive',
          zone: '',
          replicas: 2,
          leaders: 2,
          disk: 'ok',
          feature_level: 1,
          release_feature_level: 1,
          rules: null,
          version: null,
          certificate_expires: null,
          data_bytes: null,
          load_percent: null,
          free_bytes: null,
        },
      ],
      shards: [
        { shard_id: 0, slots: [0, 8192], ...shard },
        { shard_id: 1, slots: [8192, 16384], ...shard },
      ],
      meta: { shard_id: 0, slots: [0, 0], ...shard },
      rebalance: {
        state: 'running',
        moves_blocked: 0,
        moves_done: 0,
        moves_total: 4,
        bytes_done: 9,
        bytes_total: 0,
        bytes_per_second: 0,
        eta_s: 3,
        blocked_by: null,
        limited_by: null,
        full_speed: false,
        leaders_to_move: 0,
      },
      restoring: false,
      backups: [],
      archives: [],
    })
  })

  it('starts with the verdict and shows the earliest certificate expiry', async () => {
    const cluster = statusOf({ n1: '', n2: '', n3: '' })
    const changes = [
      { certificateExpiresMs: 2_000_000_000_000n },
      { state: 'dead' },
      { certificateExpiresMs: 1_900_000_000_000n },
    ]
    const nodes = cluster.nodes.map((node, i) => ({ ...node, ...changes[i] }))
    const { out } = await roundhouse([await start({ status: () => ({ ...cluster, nodes }) })], 'status')
    assert.match(
      out,
      /^degraded: 2 of 3 nodes up, .*\n {2}n2 is down\n {4}Restart n2 .*\n.* roundhouse replace n2 n2\n/,
    )
    assert.match(out, /2 with a voter down/)
    assert.match(out, /^tls +earliest certificate expiry 2030-03-17T17:46:40.000Z on n3$/m)
  })

  it('shows a missing leader as null in JSON, and lists the shard by number in text', async () => {
    const status = statusOf({ n1: 'a:1', n2: 'a:2' })
    const node = await start({
      status: () => ({
        ...status,
        shards: status.shards.map(each => ({ ...each, leader: each.shardId === 1 ? '' : 'n1' })),
      }),
    })
    const shards = (await roundhouse([node], 'status', '-o', 'json')).json().shards as { leader: unknown }[]
    assert.deepEqual(
      shards.map(each => each.leader),
      ['n1', null],
    )
    const { out } = await roundhouse([node], 'status', '--shards')
    assert.match(out, /1 without a leader \(1\); 2 voters on 2/)
    assert.match(out, /n2 +a:2 +a:2 +alive/)
    assert.match(out, /SHARD[\s\S]*8192-16383/)
  })
})

describe('rebalance', () => {
  it('shows what limits the moves, and that they run at full speed', async () => {
    let state = 'running'
    const node = await start({
      rebalance: () => rebalanceOf({ state, movesTotal: 2, fullSpeed: true, limitedBy: 'the network to n4' }),
    })
    assert.match((await roundhouse([node], 'rebalance')).out, /at full speed, limited by the network to n4\n/)
    state = 'idle'
    assert.match(
      (await roundhouse([node], 'rebalance')).out,
      /^idle: .* until "roundhouse rebalance --full-speed=false"/,
    )
  })

  it('forwards pause and resume, and shows the state', async () => {
    const actions: string[] = []
    const node = await start({
      rebalance: action => {
        actions.push(action)
        return rebalanceOf({ state: 'paused', movesDone: 1, movesTotal: 2 })
      },
    })
    assert.match((await roundhouse([node], 'rebalance', 'pause')).out, /paused: 1 of 2 replicas moved/)
    assert.equal((await roundhouse([node], 'rebalance', '-o', 'json')).json().state, 'paused')
    assert.deepEqual(actions, ['pause', 'show'])
    actions.length = 0
    for (const flag of ['--full-speed', '--full-speed=false']) await roundhouse([node], 'rebalance', flag)
    assert.deepEqual(actions, ['full-speed', 'show', 'yield', 'show'])
  })

  it('starts by explaining how to end a pause', async () => {
    const paused = rebalanceOf({
      state: 'paused',
      movesDone: 1,
      movesTotal: 2,
      blockedBy: 'paused by the operator',
    })
    assert.equal(detailOf(paused), 'paused (run "roundhouse rebalance resume"), 0 B of 0 B')
    const node = await start({ rebalance: () => paused })
    assert.equal(
      (await roundhouse([node], 'rebalance')).out,
      'paused: 1 of 2 replicas moved; "roundhouse rebalance resume" resumes it\n',
    )
  })

  it('with --watch, exits if it is paused with nothing to move', async () => {
    const node = await start({
      status: () => statusOf({ n1: 'a:1' }, { rebalance: rebalanceOf({ state: 'paused' }) }),
    })
    assert.deepEqual(await pick(roundhouse([node], 'rebalance', '--watch')), [
      0,
      'balanced: nothing to move (and moves are paused)\n',
    ])
  })

  it('with --watch, waits until the leaders have moved too', async () => {
    const counts = [2, 1]
    const rebalance = () => rebalanceOf({ state: 'idle', leadersToMove: counts.shift() ?? 0 })
    const node = await start({ status: () => statusOf({ n1: 'a:1' }, { rebalance: rebalance() }) })
    const { code, out, err } = await roundhouse([node], 'rebalance', '--watch')
    assert.deepEqual([code, out, counts], [0, 'balanced: nothing to move\n', []])
    assert.match(err, /^waiting: 2 leaders must still move\n/)
  })

  it('with --watch, gives a restarted node time to start catching up', async () => {
    const lag = { shardId: 0, nodeId: 'n1', voter: true, state: 'absent', bytes: 1n, writesSlowed: false }
    const steps = [{ lagging: [lag] }, { rebalance: rebalanceOf({ state: 'idle', leadersToMove: 1 }) }]
    const node = await start({ status: () => statusOf({ n1: 'a:1' }, steps.shift()) })
    const { code } = await roundhouse([node], 'rebalance', '--watch')
    assert.deepEqual([code, steps], [0, []])
  })

  it('with --nodes, waits for the node to join, follows the moves and ends with a summary', async () => {
    const alone = statusOf({ n1: 'a:1' })
    const grown = statusOf({ n2: 'a:2', n1: 'a:1' })
    const even = { ...grown, nodes: grown.nodes.map(node => ({ ...node, leaders: 1 })) }
    const moving = { ...grown, rebalance: rebalanceOf({ state: 'running', movesTotal: 2 }) }
    const joining = { ...grown, rebalance: rebalanceOf({ state: 'running' }) }
    const statuses = [alone, alone, joining, moving]
    const node = await start({ status: () => statuses.shift() ?? even })
    const { code, out, err } = await roundhouse([node], 'rebalance', '--watch', '--nodes', '2')
    assert.deepEqual([code, err], [0, 'waiting: 1 of 2 nodes up\n'])
    assert.match(
      out,
      /^rebalance: 0 of 2 replicas.*\nbalanced on 2 nodes: 2 replicas moved in .*\n\nNODE.*\nn1 .*\nn2 .*\n\nhealthy: /,
    )
  })

  it('rejects --nodes without --watch, and addresses as its value', async () => {
    for (const words of [
      ['--nodes', '4'],
      ['--watch', '--nodes', 'a:1'],
      ['--watch', '--nodes', '0'],
    ])
      assert.equal((await roundhouse([await start({})], 'rebalance', ...words)).code, 2)
  })

  it('with --watch, prints a line on every change and exits when the cluster is balanced', async () => {
    let requested = 0
    const node = await start({
      status: () => {
        requested += 1
        const running = rebalanceOf({
          state: 'running',
          movesDone: Math.floor(requested / 2),
          movesTotal: 2,
          bytesTotal: 2048n,
          bytesPerSecond: 1024,
          etaS: 2,
          blockedBy: 'n2 is down',
        })
        return statusOf(
          { n1: 'a:1' },
          { rebalance: requested < 4 ? running : rebalanceOf({ state: 'idle' }) },
        )
      },
    })
    const { code, out } = await roundhouse([node], 'rebalance', '--watch')
    assert.equal(code, 0)
    assert.deepEqual(out.trimEnd().split('\n'), [
      'rebalance: 0 of 2 replicas, 0 B of 2.0 KiB, 1.0 KiB/s, 2s left, waiting for: n2 is down',
      'rebalance: 1 of 2 replicas, 0 B of 2.0 KiB, 1.0 KiB/s, 2s left, waiting for: n2 is down',
      'balanced: nothing to move',
    ])
  })
})

describe('leave', () => {
  it('shows progress until the node has left', async () => {
    let replicas = 3
    const node = await start({
      leave: request => {
        assert.deepEqual(request, {
          nodeId: 'n2',
          otherNodeIds: [],
          allowUnderReplicated: true,
          force: false,
        })
        return null
      },
      status: () => {
        const status = statusOf({ n1: '', n2: '' })
        replicas -= 1
        const leaving = {
          ...status.nodes[1]!,
          replicas: Math.max(0, replicas),
          state: replicas > 0 ? 'leaving' : 'left',
          leaving: true,
        }
        return { ...status, nodes: [status.nodes[0]!, leaving] }
      },
    })
    const { code, out } = await roundhouse([node], 'leave', 'n2', '--allow-under-replicated')
    assert.equal(code, 0)
    assert.match(out, /n2 leaves: 1 of 2 replicas[\s\S]*n2 leaves: 2 of 2 replicas\nn2 has left\n$/)
  })

  it('requests the removal of several nodes at once, and waits for all of them', async () => {
    const requests: string[][] = []
    const status = statusOf({ n1: '', n2: '', n3: '' }, { featureLevel: supportedLevel })
    const remaining = [3, 2]
    const node = await start({
      leave({ nodeId, otherNodeIds }) {
        requests.push([nodeId, ...otherNodeIds])
        return null
      },
      status: () => ({ ...status, nodes: status.nodes.slice(0, remaining.shift() ?? 1) }),
    })
    const { code, out } = await roundhouse([node], 'leave', 'n2', 'n3', '-o', 'json')
    assert.deepEqual([code, requests], [0, [['n2', 'n3']]])
    assert.deepEqual(
      out
        .trim()
        .split('\n')
        .map(line => Object.values(JSON.parse(line)).join(' ')),
      ['n2 alive 0 2', 'n3 left 2 2', 'n2 left 2 2'],
    )
  })

  it('exits with 1 and the reason when it is rejected', async () => {
    const node = await start({
      status: () => statusOf({ n1: '' }),
      leave: () =>
        rejection(status.FAILED_PRECONDITION, 'LEAVE_REFUSED', 'node n1 cannot leave: two nodes would stay'),
    })
    const { code, err } = await roundhouse([node], 'leave', 'n1')
    assert.equal(code, 1)
    assert.match(err, /cannot leave: two nodes would stay/)
  })
})

describe('nodes', () => {
  it('shows the metrics of each node, and unresponsive nodes without metrics', async () => {
    const node = await start({
      status: () => statusOf({ n1: node.address, n2: gone.address }),
      stats: () => StatsResponse.fromPartial({ nodeId: 'n1', uptimeS: 61, cpuS: 1.5, rssBytes: 2n ** 20n }),
    })
    const gone = await nowhere()
    const { out } = await roundhouse([node], 'nodes')
    assert.match(
      out,
      /NODE +CLIENTS[^\n]*MEMORY +VERSION\nn1 .*alive .* 1m01s +2s +1\.0 MiB +-\nn2 .*alive .*( +-){4}\n$/,
    )
    const json = JSON.parse((await roundhouse([node], 'nodes', '-o', 'json')).out)
    assert.deepEqual(
      json.map((each: Record<string, unknown>) => [each.node_id, each.uptime_s, each.rss_bytes]),
      [
        ['n1', 61, 2 ** 20],
        ['n2', null, null],
      ],
    )
  })

  it('shows the nodes on which feature_level_max holds the level', async () => {
    const cluster = statusOf({ n1: '', n2: '' })
    const node = await start({
      status: () => ({ ...cluster, nodes: cluster.nodes.map(each => ({ ...each, releaseFeatureLevel: 2 })) }),
    })
    assert.match((await roundhouse([node], 'status')).out, /held at 1 of 2 by n1 \(feature_level_max\), n2/)
  })

  it('shows which nodes hold back the feature level of the cluster', async () => {
    const node = await start({
      status: () => {
        const cluster = statusOf({ n1: '', n2: '' })
        return { ...cluster, nodes: [{ ...cluster.nodes[0]!, featureLevel: 2 }, cluster.nodes[1]!] }
      },
    })
    assert.match((await roundhouse([node], 'nodes')).out, /LEVEL.*\n.*n1 .* 2 .*\n.*n2 .* 1 /)
    assert.match((await roundhouse([node], 'status')).out, /feature level held at 1 of 2 by n2/)
  })

  it('shows the nodes whose access rules differ from the majority', async () => {
    const rules = ['a1', 'a1', 'b2', '']
    const node = await start({
      status: () => {
        const cluster = statusOf({ n1: '', n2: '', n3: '', n4: '' })
        return { ...cluster, nodes: cluster.nodes.map((each, i) => ({ ...each, rules: rules[i]! })) }
      },
    })
    const { out } = await roundhouse([node], 'status')
    assert.match(out, /^ {2}warning: the access rules on n3 and n4 differ from those on n1 and n2$/m)
  })

  it('shows a disk that needs attention', async () => {
    const node = await start({
      status: () => {
        const cluster = statusOf({ n1: '' })
        return { ...cluster, nodes: [{ ...cluster.nodes[0]!, disk: 'nearly_full' }] }
      },
    })
    assert.match((await roundhouse([node], 'nodes')).out, /n1 .*alive, disk nearly full /)
    assert.match((await roundhouse([node], 'status')).out, /n1 .*alive, disk nearly full /)
  })
})

describe('shards', () => {
  it('finds the shard of a key by its hash tag', async () => {
    const node = await start({ status: () => statusOf({ n1: 'a:1' }) })
    // Redis Cluster: "foo" is in slot 12182.
    const { out } = await roundhouse([node], 'shards', '--key', '{foo}:mail')
    assert.match(out, /^slot 12182\nSHARD.*\n1 +8192-16383 +n1/)
    assert.equal(out.trimEnd().split('\n').length, 3)
    const json = JSON.parse((await roundhouse([node], 'shards', '-o', 'json')).out)
    assert.deepEqual(
      json.map((shard: Record<string, unknown>) => shard.slots),
      [
        [0, 8192],
        [8192, 16384],
      ],
    )
  })

  it('with --leaderless, exits with 1 if a shard has no leader', async () => {
    const whole = await start({ status: () => statusOf({ n1: '' }) })
    assert.deepEqual(await pick(roundhouse([whole], 'shards', '--leaderless')), [
      0,
      'every shard has a leader\n',
    ])
    const lame = await start({
      status: () => {
        const { shards, ...rest } = statusOf({ n1: '' })
        return { ...rest, shards: [shards[0]!, { ...shards[1]!, leader: '' }] }
      },
    })
    const { code, out } = await roundhouse([lame], 'shards', '--leaderless')
    assert.equal(code, 1)
    assert.match(out, /\n1 +8192-16383 +none [^\n]*\n$/)
  })
})

describe('health', () => {
  it('with --wait, returns when enough nodes are up and every shard has a leader and its voters', async () => {
    const map = (ids: Record<string, string>, leaders: string[]) =>
      MapResponse.fromPartial({ nodes: statusOf(ids).nodes, leaders })
    const both = { n1: '', n2: '' }
    const maps = [
      map({ n1: '' }, ['n1']),
      map(both, ['']),
      { ...map(both, ['n2']), missingVoters: 'too few voters' },
    ]
    const node = await start({ map: () => maps.shift() ?? map(both, ['n2']) })
    const { code, out, err } = await roundhouse([node], 'health', '--wait', '--nodes', '2')
    assert.deepEqual([code, out], [0, `SERVING ${node.address}\n`])
    assert.equal(
      err,
      'waiting: 1 of 2 nodes up\nwaiting: some shards have no leader\nwaiting: too few voters\n',
    )
  })

  it('with --wait, retries an unreachable node until the timeout', async () => {
    const { code, out, err } = await roundhouse([await nowhere()], 'health', '--wait', '--timeout', '400ms')
    assert.deepEqual([code, err], [1, 'waiting: no node responds yet\n'])
    assert.match(out, /^UNREACHABLE: timed out after 400ms/)
  })

  it('exits with 0 if the node is serving, and with 1 if it is not or is unreachable', async () => {
    assert.equal((await roundhouse([await start({})], 'health')).code, 0)
    const { code, json } = await roundhouse([await start({ isServing: false })], 'health', '-o', 'json')
    assert.deepEqual([code, json().status], [1, 'NOT_SERVING'])
    assert.equal((await roundhouse([await nowhere()], 'health')).code, 1)
  })
})

describe('version', () => {
  it('prints the package version', async () => {
    assert.match((await roundhouse([], 'version')).out, /^roundhouse \d+\.\d+\.\d+ /)
  })
})

async function pick(result: Promise<{ code: number; out: string }>): Promise<[number, string]> {
  const { code, out } = await result
  return [code, out]
}

describe('a call that the node lacks', () => {
  it('fails with a message that says so', async () => {
    const { code, err } = await roundhouse([await start({})], 'rebalance')
    assert.equal(code, 1)
    assert.match(err, /does not support this call/)
  })
})
