import assert from 'node:assert/strict'
import { createReadStream, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { after, describe, it } from 'node:test'
import { CommandRequest, type CommandResponse } from '../../../src/base/gen/clusterpb/cluster.ts'
import { runBench } from '../../../src/tools/bench/bench.ts'
import { check } from '../../../src/tools/bench/linearizability/check.ts'
import { Recorder } from '../../../src/tools/bench/linearizability/recorder.ts'
import type { RunVerify, VerifyCluster, VerifyResult } from '../../../src/tools/bench/ports.ts'
import { Ledger } from '../../../src/tools/bench/verify/ledger.ts'
import { verifyHistory } from '../../../src/tools/bench/verify/verdict.ts'
import { runVerify } from '../../../src/tools/bench/verify/verify.ts'
import { benchSubcommand } from '../../../src/tools/cli/bench/bench.ts'
import { verifyPlanOf } from '../../../src/tools/cli/bench/verify.ts'
import { runCli } from '../../../src/tools/cli/core/cli.ts'
import { readHistory } from '../../linearizability/read-history.ts'
import { Cluster } from '../../support/cluster-harness.ts'
import { fakeShell } from '../cli/fake-cluster.ts'

const directory = mkdtempSync(join(tmpdir(), 'bench-verify-'))
after(() => rmSync(directory, { recursive: true }))

/** A transport that falsifies calls. `send` is the real transport, and `lied` is called with each falsified command. */
type Lie = (
  request: CommandRequest,
  send: () => Promise<CommandResponse>,
  lied: (command: string) => void,
) => Promise<CommandResponse>
type Liar = (run: VerifyCluster['run']) => Lie

const honest: Liar = () => (_request, send) => send()

/**
 * Occasionally injects each kind of fault: a register read returns its first value, a write or delete is dropped, or an
 * increment is sent twice.
 */
const liar: Liar = run => {
  const first = new Map<string, CommandResponse>()
  const last = new Map<string, CommandResponse>()
  const calls = new Map<string, number>()
  const dropped = new Set<string>()
  const isDue = (name: string, every: number) => {
    calls.set(name, (calls.get(name) ?? 0) + 1)
    return calls.get(name)! % every === 0
  }
  return async (request, send, lied) => {
    const { command, key, args } = request
    const [, , kind] = key.split(':')
    // Skip the multi-key deletes of the cleanup.
    if (
      kind === 'put' &&
      ((command === 'SET' && args.length === 1) || (command === 'DEL' && args.length === 0))
    ) {
      const like = last.get(command)
      // A key that was never written cannot be resurrected.
      if (like !== undefined && !dropped.has(key) && isDue(command, 2)) {
        if (command === 'SET') dropped.add(key)
        lied(command)
        return like
      }
      const response = await send()
      last.set(command, response)
      return response
    }
    const response = await send()
    if (command === 'GET' && kind === 'register' && response.response !== undefined) {
      const old = first.get(key)
      if (old === undefined) first.set(key, response)
      else if (isDue(command, 10)) {
        lied(command)
        return old
      }
    }
    if (command === 'INCR' && isDue(command, 3)) {
      await run(address, CommandRequest.fromPartial({ command, key }), 5_000)
      lied(command)
    }
    return response
  }
}

let address = ''
/**
 * The load runs until it reaches these numbers of calls and of injected faults of each kind, however long that takes.
 */
const callsMin = 300
const liesMin = 3
const lieKinds = ['SET', 'DEL', 'GET', 'INCR']

async function verify(teller: Liar, ...more: string[]): Promise<{ code: number; found: VerifyJson }> {
  const shell = fakeShell({ ROUNDHOUSE_NODE: address })
  let calls = 0
  const lies = new Map(lieKinds.map(kind => [kind, teller === honest ? liesMin : 0]))
  const load: RunVerify = (plan, cluster, onProgress, signal) => {
    const lie = teller(cluster.run.bind(cluster))
    const run: VerifyCluster['run'] = (address, request, timeoutMs) => {
      calls += 1
      if (calls >= callsMin && Math.min(...lies.values()) >= liesMin) shell.controller.abort()
      return lie(
        request,
        () => cluster.run(address, request, timeoutMs),
        command => void lies.set(command, lies.get(command)! + 1),
      )
    }
    return runVerify(plan, { map: () => cluster.map(), run }, onProgress, signal)
  }
  const subcommand = benchSubcommand(
    async () => runBench,
    async () => load,
  )
  const args = ['bench', '--verify', '-d', '60s', '--clients', '4', '-o', 'json', ...more]
  const code = await runCli(args, shell, [subcommand])
  assert.equal(shell.stderr.text(), code === 130 ? 'interrupted\n' : '')
  return { code, found: JSON.parse(shell.stdout.text()) }
}

interface VerifyJson {
  readonly verdict: string
  readonly operations: Readonly<Record<string, { readonly ok: number }>>
  readonly lost: number
  readonly doubled: number
  readonly resurrected: number
  readonly window: readonly string[]
  readonly nodes_read: readonly string[]
  readonly checked_operations: number
  readonly violations: readonly string[]
  readonly inconclusive_reasons: readonly string[]
  readonly history: string | null
}

describe('bench --verify', () => {
  it('passes a real cluster, detects every injected fault, keeps the relevant histories, and leaves no keys', async () => {
    await Cluster.with({ shardCount: 4 }, async cluster => {
      address = cluster.node(1).address
      const retained = join(directory, 'kept.jsonl')
      const [good, bad] = await Promise.all([verify(honest, '--history', retained), verify(liar)])
      assert.deepEqual([good.found.violations, good.found.inconclusive_reasons, good.code], [[], [], 130])
      assert.equal(good.found.verdict, 'linearizable')
      assert.deepEqual([...good.found.nodes_read].sort(), ['node1', 'node2', 'node3'])
      for (const kind of ['get', 'set', 'incr', 'put']) assert.ok(good.found.operations[kind]!.ok > 0)
      assert.ok(good.found.checked_operations > 200)
      assert.equal(good.found.history, retained)
      assert.equal(await checked(retained), 'linearizable')

      const { lost, doubled, resurrected, window, history } = bad.found
      assert.deepEqual([bad.code, bad.found.verdict], [1, 'not-linearizable'])
      assert.ok(lost > 0 && doubled > 0 && resurrected > 0, JSON.stringify({ lost, doubled, resurrected }))
      assert.ok(window.length > 0)
      assert.equal(await checked(history!), 'not-linearizable')
      rmSync(dirname(history!), { recursive: true })

      const { response } = await cluster.client.read(
        cluster.anyNode,
        { command: 'DBSIZE' },
        Date.now() + 10_000,
      )
      assert.equal(Number(response?.value), 0)
    })
  })

  it('fails immediately if no node responds', async () => {
    const shell = fakeShell({ ROUNDHOUSE_NODE: '127.0.0.1:1' })
    const subcommand = benchSubcommand(
      async () => runBench,
      async () => runVerify,
    )
    assert.equal(await runCli(['bench', '--verify', '--timeout', '1s'], shell, [subcommand]), 75)
    assert.match(shell.stderr.text(), /no response from 127\.0\.0\.1:1/)
  })

  for (const [verdict, expected, text] of [
    ['linearizable', 0, /^linearizable: 10 operations on 2 keys$/m],
    ['not-linearizable', 1, /^NOT linearizable: 10 operations on 2 keys$/m],
    ['unknown', 75, /^unknown: 10 operations on 2 keys$/m],
  ] as const) {
    it(`exits with ${expected} if the verdict is ${verdict}`, async () => {
      const shell = fakeShell()
      const subcommand = benchSubcommand(
        async () => runBench,
        async () => async () => resultOf(verdict),
      )
      assert.equal(await runCli(['bench', '--verify'], shell, [subcommand]), expected)
      assert.match(shell.stdout.text(), text)
      assert.match(shell.stdout.text(), /^get +10 +- +2$/m)
    })
  }
})

describe('the verdict', () => {
  const path = join(directory, 'history.jsonl')
  const noKeys = { keys: 0, unreadable: [] }
  const options = { timeoutMs: 10_000, onProgress: () => {} }

  function record(write: (recorder: Recorder) => void): void {
    const lines: string[] = []
    write(
      new Recorder({
        model: 'kv',
        about: null,
        now: () => lines.length,
        write: line => void lines.push(line),
      }),
    )
    writeFileSync(path, lines.join(''))
  }

  it('is unknown if a key could not be read back, whatever the history shows', async () => {
    record(recorder => recorder.invoke('c1', 'set', 'k', ['v']).ok())
    const { verdict, inconclusiveReasons } = await verifyHistory(
      path,
      new Ledger(''),
      { keys: 1, unreadable: ['k: no'] },
      options,
    )
    assert.deepEqual([verdict, inconclusiveReasons], ['unknown', ['k: no']])
    assert.equal((await verifyHistory(path, new Ledger(''), noKeys, options)).verdict, 'linearizable')
  })

  it('is unknown if no call got a response', async () => {
    record(recorder => recorder.invoke('c1', 'set', 'k', ['v']).unknown('DEADLINE'))
    assert.equal((await verifyHistory(path, new Ledger(''), noKeys, options)).verdict, 'unknown')
  })

  it('is not linearizable if the ledger or the history proves a violation, even with other unknowns', async () => {
    record(recorder => {
      recorder.invoke('c1', 'set', 'k', ['v']).ok()
      recorder.invoke('c1', 'get', 'k').ok(null)
      for (let key = 0; key < 50; key++) recorder.invoke('c2', 'get', `other${key}`).ok(null)
    })
    const unreadable = { keys: 1, unreadable: ['k: no'] }
    const stale = await verifyHistory(path, new Ledger(''), unreadable, options)
    assert.equal(stale.verdict, 'not-linearizable')
    assert.equal(stale.window?.key, 'k')
    record(recorder => recorder.invoke('c1', 'set', 'k', ['v']).ok())
    const ledger = new Ledger('')
    ledger.recordViolation('k is gone', 'lost')
    assert.deepEqual((await verifyHistory(path, ledger, unreadable, options)).violations, ['k is gone'])
  })
})

describe("bench --verify's plan", () => {
  const plan = (options: Record<string, unknown>, positionals: string[] = []) =>
    verifyPlanOf({ positionals, options, problems: [] }, 100)

  it('defaults to 16 closed-loop clients on 24 keys for ten seconds', () => {
    const { clients, keys, durationMs, rate, historyPath, keepsKeys } = plan({})
    assert.deepEqual(
      [clients, keys, durationMs, rate, historyPath, keepsKeys],
      [16, 24, 10_000, null, null, false],
    )
  })

  it('reports all invalid options, including flags that apply only to measurements', () => {
    const wrong = { clients: '0', keys: '3', duration: 'long', rate: 'x', calls: 'unary', sessions: true }
    assert.throws(
      () => plan(wrong, ['set']),
      (error: Error) =>
        ['--clients', '--keys', '--duration', '--rate', '--calls', '--sessions', 'set:'].every(each =>
          error.message.includes(each),
        ),
    )
  })
})

/** Returns the output of `npm run check-history` for this file. */
async function checked(path: string): Promise<string> {
  const { operations, model } = await readHistory(createReadStream(path), { format: null, model: null })
  return check(operations, model).kind
}

function resultOf(verdict: VerifyResult['verdict']): VerifyResult {
  const none = { ok: 0, refused: 0, unknown: 0 }
  return {
    verdict,
    prefix: 'verify:1:',
    durationS: 1,
    endedBy: 'time',
    retried: 0,
    failedAttempts: {},
    longestGapMs: 1,
    operations: {
      get: { ok: 10, refused: 0, unknown: 2 },
      set: none,
      cas: none,
      del: none,
      incr: none,
      append: none,
      put: none,
      remove: none,
      expire: none,
    },
    longestCallMs: 1,
    found: { lost: 0, doubled: 0, resurrected: 0, unwritten: 0 },
    keysRead: 1,
    nodesRead: ['n1'],
    checkedOperations: 10,
    checkedKeys: 2,
    violations: [],
    inconclusiveReasons: [],
    window: [],
    historyPath: null,
    keysLeft: 0,
  }
}
